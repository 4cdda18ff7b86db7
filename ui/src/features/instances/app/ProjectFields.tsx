// The fields of a Compose project, and what its review has found.

import { useState } from 'react';

import type { AppProject, ComposePort, MissingVariable, NamedProject } from '../../../api/generated/contract';
import { composeFileOf, generatePassword, isInternalFile } from '../../../domain/apps';
import { formatError } from '../../../domain/errors';
import { formatPort } from '../../../domain/ports';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { Checkbox, Field, TextArea } from '../../../primitives/Field';
import { Disclosure, Fact, Facts, Notice, Section, Stack } from '../../../primitives/Panel';
import { useSession } from '../../../session';
import { showCommandError } from '../../../session/instances';
import styles from './App.module.css';
import type { Review } from './useReview';

interface ProjectProps {
  project: AppProject;
  onChange: (project: AppProject) => void;
}

export function ProjectFields({ project, review: { result, error }, onChange }: ProjectProps & { review: Review }) {
  const i18n = useI18n();
  const composeFile = composeFileOf(project);
  const otherFiles = [...new Set(['.env', ...Object.keys(project.files)])].filter((name) => name !== composeFile && !isInternalFile(name));
  const services = Object.entries(result?.services ?? {});
  const editor = (name: string, hint: string) => (
    <TextArea
      key={name}
      isCode
      label={name}
      hint={hint}
      value={project.files[name] ?? ''}
      onValue={(text) => onChange({ ...project, files: { ...project.files, [name]: text } })}
    />
  );
  return (
    <>
      <div className={styles.compose}>{editor(composeFile, i18n.t('apps.compose.hint'))}</div>
      <Disclosure title={i18n.t('apps.other_files')}>
        <Stack>{otherFiles.map((name) => editor(name, ''))}</Stack>
      </Disclosure>
      {error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      {result?.problems.map(({ file, line, kind, subject, is_warning }) => (
        <Notice key={[file, line, kind, subject].join()} tone={is_warning ? 'warn' : 'no'}>
          {i18n.t('apps.problem', { file, line, text: i18n.t(`apps.problem.${kind}`, { subject }) })}
        </Notice>
      ))}
      {services.length > 0 && (
        <Section title={i18n.t('apps.containers')}>
          <Facts>
            {services.map(([name, { image, ports, private_ports: privatePorts }]) => {
              const open = ports.length > 0 ? i18n.t('apps.publishes', { ports: formatPorts(ports) }) : '';
              const closed = privatePorts.length > 0 ? i18n.t('apps.publishes.private', { ports: formatPorts(privatePorts) }) : '';
              return (
                <Fact key={name} name={name} note={[open, closed].filter(Boolean).join(' · ') || undefined}>
                  {image || i18n.t('apps.built')}
                </Fact>
              );
            })}
          </Facts>
        </Section>
      )}
      <VariableFields project={project} missing={result?.missing_variables ?? []} onChange={onChange} />
    </>
  );
}

const LISTED_PORTS_MAX = 12;
/** Some projects pass on hundreds of variables that are rarely set. */
const OPEN_VARIABLES_MAX = 6;

function formatPorts(ports: readonly ComposePort[]): string {
  const listed = ports.slice(0, LISTED_PORTS_MAX).map((port) => formatPort(port.number, port.is_udp ? 'udp' : 'tcp'));
  return listed.join(', ') + (ports.length > listed.length ? ', …' : '');
}

function VariableFields({ project, missing, onChange }: ProjectProps & { missing: readonly MissingVariable[] }) {
  const i18n = useI18n();
  const { secrets } = project;
  // Stored values are hidden at first. New ones are not, because the user may have to note them.
  const [isShown, setShown] = useState(Object.keys(secrets).length === 0);
  const names = [...new Set([...Object.keys(secrets), ...missing.map(({ name }) => name)])].sort();
  // A field stays in its group while the user types into it, although its variable is then no longer missing.
  const [typedOptional, setTypedOptional] = useState<readonly string[]>([]);
  if (names.length === 0) return null;

  const optional = missing.filter((variable) => !variable.is_required && !variable.is_password).map(({ name }) => name);
  const isOptional = (name: string) => optional.includes(name) || typedOptional.includes(name);

  const renderField = (name: string) => {
    const unset = missing.find((variable) => variable.name === name);
    const set = (value: string) => {
      if (isOptional(name)) setTypedOptional([...new Set([...typedOptional, name])]);
      onChange({ ...project, secrets: { ...secrets, [name]: value } });
    };
    const action = i18n.t('apps.variable.generate');

    return (
      <Field
        key={name}
        label={name}
        type={isShown ? 'text' : 'password'}
        autoComplete="off"
        value={secrets[name] ?? ''}
        hint={unset?.is_password && !unset.is_required ? i18n.t('apps.variable.blank_password') : undefined}
        problem={unset?.is_required && secrets[name] === '' ? i18n.t('apps.variable.required') : undefined}
        onValue={set}
        accessory={
          <span>
            {unset?.is_password && (
              <Button aria-label={i18n.t('instance.action_on', { action, subject: name })} onClick={() => set(generatePassword())}>
                {action}
              </Button>
            )}
          </span>
        }
      />
    );
  };

  return (
    <>
      {names.filter((name) => !isOptional(name)).map(renderField)}
      {names.some(isOptional) && (
        <Disclosure title={i18n.t('apps.variable.optional')} startsOpen={names.filter(isOptional).length <= OPEN_VARIABLES_MAX}>
          <Stack>{names.filter(isOptional).map(renderField)}</Stack>
        </Disclosure>
      )}
      <Checkbox label={i18n.t('apps.variable.show')} checked={isShown} onCheck={setShown} />
    </>
  );
}

/** The alternative to dropping a Compose file on the window. A browser has neither. */
export function OpenProjectButton({ onOpen }: { onOpen: (app: NamedProject) => void }) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  if (!platform.chooseFile) return null;
  const open = async () => {
    const path = await platform.chooseFile?.(i18n.t('apps.open_file'));
    if (path !== undefined) onOpen(await platform.call('compose_read', { path }));
  };
  return (
    <div>
      <Button icon="folder" onClick={() => void open().catch((thrown: unknown) => showCommandError(toasts, thrown))}>
        {i18n.t('apps.open_file')}
      </Button>
    </div>
  );
}
