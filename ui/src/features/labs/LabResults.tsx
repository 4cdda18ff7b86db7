import { useState } from 'react';

import type { ClassLab, Lab, LabAction, LabStudent } from '../../api/generated/contract';
import { formatLabCsv, labFromResults, localize, resultFor } from '../../domain/labs';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Select } from '../../primitives/Field';
import { Card, EmptyState } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { downloadFile } from '../../session/download';
import { showCommandError } from '../../session/instances';
import styles from './Labs.module.css';
import { RequestDialog } from './RequestDialog';
import { ResetAllDialog } from './ResetAllDialog';
import { ResultGrid } from './ResultGrid';

interface LabResultsProps {
  host: string;
  library: readonly Lab[];
  classLab: ClassLab;
  onChanged: () => void;
}

/** The students' results in the class's lab or in an earlier one, and the actions on their copies. */
export function LabResults({ host, library, classLab, onChanged }: LabResultsProps) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const [chosen, setChosen] = useState<string>();
  const [isEnding, setEnding] = useState(false);
  const [isResettingAll, setResettingAll] = useState(false);
  const [resetting, setResetting] = useState<LabStudent>();
  const { assignment, students } = classLab;

  // Copies outlast their lab if their host was off when it ended.
  const active = assignment?.lab ?? students.find((student) => student.lab !== null)?.lab ?? undefined;
  const latestFirst = students.flatMap((student) => student.results).toSorted((a, b) => b.checked_at.localeCompare(a.checked_at));
  const names = new Set([...(active === undefined ? [] : [active]), ...latestFirst.map((result) => result.lab)]);
  const labs = [...names].map((name) => library.find((known) => known.name === name) ?? labFromResults(name, students));
  const lab = labs.find(({ name }) => name === chosen) ?? labs[0];

  if (!lab) {
    return (
      <Card>
        <EmptyState icon="flask" title={i18n.t('labs.none')}>
          {i18n.t('labs.none.line')}
        </EmptyState>
      </Card>
    );
  }

  const report = (request: Promise<unknown>) => void request.then(onChanged, (thrown: unknown) => showCommandError(toasts, thrown));
  const act = (student: LabStudent, request: LabAction) => platform.call('act_on_student_lab', { host, id: student.user, request });
  const exportCsv = () => {
    const header = (column: 'student' | 'user' | 'passed' | 'completed' | 'checked') => i18n.t(`labs.column.${column}`);
    const headers = { student: header('student'), user: header('user'), passed: header('passed'), completed: header('completed'), checked: header('checked') };
    downloadFile(toasts, `${lab.name}-results.csv`, 'text/csv', formatLabCsv(lab, students, headers, i18n.locale));
  };

  const isAssigned = lab.name === assignment?.lab;
  const isAnyMissing = students.some(({ state }) => state === 'missing' || state === 'incomplete');
  const completeAll = () => {
    if (!assignment) return;
    const { lab: name, ...extras } = assignment;
    report(platform.call('assign_lab', { host, name, request: { class: classLab.class, ...extras } }));
  };

  const actions = (
    <>
      {isAssigned && isAnyMissing && !classLab.is_updating && (
        <Button icon="plus" onClick={completeAll}>
          {i18n.t('labs.complete')}
        </Button>
      )}
      <Button icon="import" onClick={exportCsv}>
        {i18n.t('labs.export')}
      </Button>
      {isAssigned && (
        <Button icon="again" onClick={() => setResettingAll(true)}>
          {i18n.t('labs.reset_all.open')}
        </Button>
      )}
      {lab.name === active && (
        <Button icon="bin" onClick={() => setEnding(true)}>
          {i18n.t('labs.end.open')}
        </Button>
      )}
    </>
  );
  const completed = students.filter((student) => resultFor(student, lab)?.completed_at).length;
  const summary = lab.checks.length > 0 ? i18n.t('labs.summary', { completed, count: students.length }) : undefined;
  const updating = classLab.is_updating ? i18n.t(assignment ? 'labs.creating' : 'labs.deleting') : undefined;

  return (
    <Card title={localize(lab.title, i18n.locale)} hint={updating ?? summary} actions={actions}>
      {labs.length > 1 && (
        <div className={styles.choice}>
          <Select
            label={i18n.t('labs.shown')}
            value={lab.name}
            options={labs.map(({ name, title }) => ({ value: name, label: localize(title, i18n.locale) }))}
            onValue={setChosen}
          />
        </div>
      )}
      <ResultGrid
        lab={lab}
        students={students}
        showsCopies={lab.name === active}
        isUpdating={classLab.is_updating}
        actions={isAssigned ? { onCheck: (student) => report(act(student, { kind: 'check' })), onReset: setResetting } : undefined}
      />

      {isEnding && (
        <RequestDialog
          isDanger
          title={i18n.t('labs.end')}
          subtitle={localize(lab.title, i18n.locale)}
          submitLabel={i18n.t('labs.end')}
          request={() => platform.call('withdraw_lab', { host, name: lab.name, request: { class: classLab.class } })}
          onDone={onChanged}
          onClose={() => setEnding(false)}
        >
          <Notice tone="warn">{i18n.t('labs.end.loss')}</Notice>
        </RequestDialog>
      )}
      {isResettingAll && <ResetAllDialog host={host} lab={lab} students={students} onChanged={onChanged} onClose={() => setResettingAll(false)} />}
      {resetting && (
        <RequestDialog
          isDanger
          title={i18n.t('lab.reset')}
          subtitle={resetting.display_name || resetting.user_name}
          submitLabel={i18n.t('lab.reset')}
          request={() => act(resetting, { kind: 'reset' })}
          onDone={onChanged}
          onClose={() => setResetting(undefined)}
        >
          <Notice tone="warn">{i18n.t('labs.reset.loss')}</Notice>
        </RequestDialog>
      )}
    </Card>
  );
}
