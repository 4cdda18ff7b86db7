// Preferences that are stored in this app and apply as soon as they change.

import { useId } from 'react';

import type { PolicyName, Settings, ThemeChoice } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { formatPercent } from '../../domain/format';
import { LANGUAGES } from '../../i18n';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Checkbox, Select } from '../../primitives/Field';
import { SegmentedControl } from '../../primitives/Filters';
import { Card } from '../../primitives/Page';
import { Actions } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import styles from './Settings.module.css';

const THEMES = ['system', 'light', 'dark'] as const satisfies readonly ThemeChoice[];
const PLACEMENT_POLICIES = ['spread', 'pack', 'save_power'] as const satisfies readonly PolicyName[];
const SYSTEM_LANGUAGE = 'system';
const ZOOM_STEPS = ['smaller', 'larger', 'usual'] as const;

function usePreferences(): readonly [Settings, (change: Partial<Settings>) => void] {
  const { settings, toasts } = useSession();
  return [settings.store((state) => state.settings), (change) => void settings.update(change).catch((thrown: unknown) => showCommandError(toasts, thrown))];
}

export function AppearanceCard() {
  const i18n = useI18n();
  const [{ theme, language }, update] = usePreferences();
  return (
    <Card padded title={i18n.t('settings.appearance')}>
      <div className={styles.row}>
        <span>{i18n.t('top.theme')}</span>
        <SegmentedControl
          label={i18n.t('top.theme')}
          options={THEMES.map((id) => ({ id, label: i18n.t(`top.theme.${id}`) }))}
          selected={theme}
          onSelect={(id) => update({ theme: id })}
        />
      </div>
      <Select
        label={i18n.t('top.language')}
        value={language ?? SYSTEM_LANGUAGE}
        options={[{ value: SYSTEM_LANGUAGE, label: i18n.t('top.language.system') }, ...LANGUAGES.map(({ tag, name }) => ({ value: tag, label: name }))]}
        onValue={(value) => update({ language: value === SYSTEM_LANGUAGE ? null : value })}
      />
    </Card>
  );
}

export function AccessibilityCard() {
  const { layout, platform, supports } = useSession();
  const i18n = useI18n();
  const [{ screen_reader: screenReader, zoom_percent: zoomPercent }, update] = usePreferences();
  if (!supports('consoles') && !platform.zoom) return null;
  return (
    <Card padded title={i18n.t('settings.accessibility')}>
      <IfSupported feature="consoles">
        <Checkbox
          label={i18n.t('settings.screen_reader')}
          hint={i18n.t('settings.screen_reader.hint')}
          checked={screenReader}
          onCheck={(checked) => update({ screen_reader: checked })}
        />
      </IfSupported>
      {/* A web browser has its own zoom. */}
      {platform.zoom && (
        <div className={styles.row}>
          <span aria-live="polite">{i18n.t('settings.zoom', { percent: formatPercent((zoomPercent ?? 100) / 100, i18n.locale) })}</span>
          <Actions>
            {ZOOM_STEPS.map((step) => (
              <Button key={step} small onClick={() => layout.zoom(step)}>
                {i18n.t(`layout.${step}`)}
              </Button>
            ))}
          </Actions>
        </div>
      )}
    </Card>
  );
}

export function PlacementPolicyCard() {
  const i18n = useI18n();
  const groupName = useId();
  const [{ placement }, update] = usePreferences();
  return (
    <Card padded title={i18n.t('top.placement')} hint={i18n.t('settings.placement.hint')}>
      <div role="radiogroup" aria-label={i18n.t('top.placement')} className={styles.choices}>
        {PLACEMENT_POLICIES.map((policy) => (
          <label key={policy}>
            <input type="radio" name={groupName} checked={placement === policy} onChange={() => update({ placement: policy })} />
            {i18n.t(`top.placement.${policy}`)}
            <small>{i18n.t(`top.placement.${policy}.line`)}</small>
          </label>
        ))}
      </div>
    </Card>
  );
}
