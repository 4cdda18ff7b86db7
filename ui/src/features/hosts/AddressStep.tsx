// The first step of the add-host wizard: where to log in, and as whom.

import { useId, useState } from 'react';

import type { AddHostRequest, HostSuggestion } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Field } from '../../primitives/Field';
import { useSession } from '../../session';
import styles from './AddHostDialog.module.css';
import { displayNameFromForm, EMPTY_FORM, isValidPort, parseHostList, requestFromForm, splitAddress, type AddressForm } from './addHostFlow';
import { LoginFileFields, type LoginFiles } from './LoginFileFields';

interface AddressStepProps {
  form: AddressForm;
  suggestions: readonly HostSuggestion[];
  /** Hosts to add after this one. */
  queuedHosts: readonly string[];
  /** Whether the user has just stopped waiting for an installation. */
  isAborted: boolean;
  /** Whether the login is for a host that is in the pool already. */
  isUpgrade: boolean;
  /** Set in the web console, where files take the place of the user's SSH configuration. */
  files: LoginFiles | undefined;
  /** Called when the user enters or pastes several hosts. Returns the form for the first. */
  onHostList: (hosts: readonly string[]) => AddressForm;
  onFormChange: (form: AddressForm) => void;
  onCancel: () => void;
  onSubmit: (request: AddHostRequest) => void;
}

export function AddressStep({ form, suggestions, queuedHosts, isAborted, isUpgrade, files, onFormChange, onHostList, onCancel, onSubmit }: AddressStepProps) {
  const i18n = useI18n();
  const openDialog = useSession().view((state) => state.openDialog);
  const poolMembers = suggestions.filter(({ source }) => source === 'pool');
  const datalistId = useId();
  const [hasSubmitted, setHasSubmitted] = useState(false);
  const setField = (field: keyof AddressForm) => (value: string) => onFormChange({ ...form, [field]: value });
  const setHost = (host: string) => {
    const updated = { ...form, host };
    // A pasted address is complete and can be split into fields. One that is still being typed cannot.
    onFormChange(host.length > form.host.length + 1 ? splitAddress(updated) : updated);
  };
  return (
    <form
      className={styles.form}
      onSubmit={(event) => {
        event.preventDefault();
        if (files?.blocker !== undefined) return;

        const hosts = isUpgrade ? [] : parseHostList(form.host);
        setHasSubmitted(true);
        const request = requestFromForm(hosts.length > 1 ? onHostList(hosts) : form);
        if (request) onSubmit(request);
      }}
    >
      {isAborted && <p className={styles.quiet}>{i18n.t('install.aborted')}</p>}
      {poolMembers.length > 0 && (
        <div className={styles.members}>
          <span>{i18n.t('add_host.members')}</span>
          {poolMembers.map(({ host, name }) => (
            <Button key={host} onClick={() => onFormChange(splitAddress({ ...EMPTY_FORM, host, name }))}>
              {name}
            </Button>
          ))}
          {poolMembers.length > 1 && <Button onClick={() => onHostList(poolMembers.map(({ host }) => host))}>{i18n.t('add_host.members.all')}</Button>}
        </div>
      )}
      <datalist id={datalistId}>
        {suggestions.map(({ host, name }) => (
          <option key={host} value={host} label={name} />
        ))}
      </datalist>
      <div className={styles.pair}>
        <Field
          list={datalistId}
          onPaste={(event) => {
            const hosts = parseHostList(event.clipboardData.getData('text'));
            if (hosts.length < 2 || isUpgrade) return;
            event.preventDefault();
            onHostList(hosts);
          }}
          label={i18n.t('add_host.host')}
          hint={isUpgrade ? undefined : i18n.t('add_host.host.hint')}
          value={form.host}
          onValue={setHost}
          onBlur={() => {
            // A list is split only on submit, so that the layout does not shift under the pointer.
            if (parseHostList(form.host).length < 2) onFormChange(splitAddress(form));
          }}
          problem={hasSubmitted && form.host.trim() === '' ? i18n.t('add_host.host.bad') : undefined}
        />
        {!isUpgrade && (
          <Field label={i18n.t('add_host.name')} hint={i18n.t('add_host.name.hint')} value={displayNameFromForm(form)} onValue={setField('name')} />
        )}
      </div>
      <div className={styles.pair}>
        <Field
          label={i18n.t('add_host.user')}
          hint={i18n.t(files ? 'add_host.web.user.hint' : 'add_host.user.hint')}
          value={form.user}
          onValue={setField('user')}
        />
        <Field
          label={i18n.t('add_host.port')}
          inputMode="numeric"
          placeholder="22"
          value={form.port}
          onValue={setField('port')}
          problem={isValidPort(form.port) ? undefined : i18n.t('add_host.port.bad')}
        />
      </div>
      {files ? (
        <LoginFileFields files={files} />
      ) : (
        <Field label={i18n.t('add_host.key')} hint={i18n.t('add_host.key.hint')} placeholder="~/.ssh/id_ed25519" value={form.key} onValue={setField('key')} />
      )}
      {queuedHosts.length > 0 && <p className={styles.quiet}>{i18n.t('add_host.later', { names: queuedHosts.join(', ') })}</p>}
      {!isUpgrade && (
        <div className={styles.members}>
          <span>{i18n.t('onboard.open.line')}</span>
          <Button icon="machine" onClick={() => openDialog({ kind: 'onboard_host' })}>
            {i18n.t('onboard.open')}
          </Button>
        </div>
      )}
      <div className={styles.end}>
        <Button kind="quiet" onClick={onCancel}>
          {i18n.t('dialog.cancel')}
        </Button>
        <Button kind="primary" type="submit" icon="arrow" disabledReason={files?.blocker}>
          {i18n.t('add_host.submit')}
        </Button>
      </div>
    </form>
  );
}
