// The fields of a Compose project, and what its review has found.

import { useState } from 'react';

import type { AppProject, MissingVariable, NamedProject } from '../../../api/generated/contract';
import { composeFileOf, generatePassword } from '../../../domain/apps';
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
  const otherFiles = [...new Set(['.env', ...Object.keys(project.files)])].filter((name) => name !== composeFile);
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
            {services.map(([name, { image, ports }]) => {
              const list = ports.map((port) => formatPort(port.number, port.is_udp ? 'udp' : 'tcp')).join(', ');
              return (
                <Fact key={name} name={name} note={list ? i18n.t('apps.publishes', { ports: list }) : undefined}>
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

function VariableFields({ project, missing, onChange }: ProjectProps & { missing: readonly MissingVariable[] }) {
  const i18n = useI18n();
  const { secrets } = project;
  // Stored values are hidden at first. New ones are not, because the user may have to note them.
  const [isShown, setShown] = useState(Object.keys(secrets).length === 0);
  const names = [...new Set([...Object.keys(secrets), ...missing.map(({ name }) => name)])].sort();
  if (names.length === 0) return null;
  return (
    <>
      {names.map((name) => {
        const set = (value: string) => onChange({ ...project, secrets: { ...secrets, [name]: value } });
        const unset = missing.find((variable) => variable.name === name);
        const action = i18n.t(unset?.is_password ? 'apps.variable.generate' : 'apps.variable.leave_empty');
        return (
          <Field
            key={name}
            label={name}
            type={isShown ? 'text' : 'password'}
            autoComplete="off"
            value={secrets[name] ?? ''}
            problem={unset && secrets[name] === '' ? i18n.t('apps.variable.required') : undefined}
            onValue={set}
            accessory={
              <span>
                {unset && (
                  <Button aria-label={i18n.t('instance.action_on', { action, subject: name })} onClick={() => set(unset.is_password ? generatePassword() : '')}>
                    {action}
                  </Button>
                )}
              </span>
            }
          />
        );
      })}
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
