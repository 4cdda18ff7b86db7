import { useRef, useState } from 'react';

import type {
  ApiError,
  BatchStepStatus,
  ClassPlan,
  ClassSettings,
  Enrollment,
  InstanceSpec,
  RosterProblem,
  SavedUser,
  Student,
} from '../../api/generated/contract';
import { BatchControls } from '../../components/BatchControls';
import { BulkRunStatus } from '../../components/BulkRunStatus';
import { EndDateField } from '../../components/EndDate';
import { templateDisplayTitle } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { formatList } from '../../domain/format';
import { isLabInstance } from '../../domain/labs';
import { totalDiskMib } from '../../domain/limits';
import { classEnd, endOfDay, isUnusableEndDay, toDayInput, userLabel, type SchoolClass } from '../../domain/users';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Disclosure, Log, Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { showAccessSlips } from '../../session/accessSlips';
import { offerAction } from '../../session/toasts';
import { useBatch } from '../../session/useBatch';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useUsers } from '../../session/useUsers';
import styles from './Classes.module.css';
import { CapacityVerdict, StudentList } from './PlanReview';
import { RosterField } from './RosterField';
import { useClassPreview } from './useClassPreview';

const CLASS_NAME_CHARS_MAX = 100;

interface TemplateChoice {
  readonly value: string;
  readonly label: string;
  readonly spec: InstanceSpec;
  /** Whether the students get only users. The spec then serves only to read the roster. */
  readonly isForLabs?: boolean;
}

/** Creates a class from a roster, or adds students to `existing`. */
export function EnrollDialog({ existing }: { existing: SchoolClass | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const now = useNow(60_000);
  const users = useUsers().data?.users;
  const templates = useTemplateChoices(existing);
  const [name, setName] = useState(existing?.name ?? '');
  const [roster, setRoster] = useState(() => rosterOfUnequipped(existing));
  const [templateId, setTemplateId] = useState<string>();
  const [keepsUserData, setKeepsUserData] = useState(false);
  const [sharesPages, setSharesPages] = useState<boolean>();
  const canSharePages = session.pool(({ pool }) => [...pool.hosts.values()].some(({ host }) => host?.overcommit?.page_sharing));
  const [endDay, setEndDay] = useState(() => toDayInput(existing && classEnd(existing)));
  const [isSubmitted, setSubmitted] = useState(false);
  const batch = useBatch(studentName);
  const close = useCloseDialog();
  const saved = useRef<SavedUser[]>([]);

  const template = templates.find(({ value }) => value === templateId) ?? templates[0];
  const settings: ClassSettings | undefined = template && {
    name: name.trim(),
    template: sharesPages === undefined ? template.spec : { ...template.spec, hardware: { ...template.spec.hardware, share_pages: sharesPages } },
    keep_user_data: keepsUserData,
    ends_at: endOfDay(endDay) ?? null,
  };
  const { preview, error, isCurrent } = useClassPreview(isSubmitted ? undefined : settings, roster);
  const isForLabs = template?.isForLabs === true;
  const fullPlan = preview?.outcome === 'read' ? preview : undefined;
  const plan = fullPlan && isForLabs ? withoutInstances(fullPlan) : fullPlan;
  const rosterProblem = preview?.outcome === 'unreadable' ? describeRosterProblem(preview.problem, i18n) : undefined;
  const pending = batch.remaining ?? plan?.students.filter(({ instance, is_member }) => instance !== null || !is_member) ?? [];
  const isEndInvalid = isUnusableEndDay(endDay, now);

  const findObstacle = () => {
    if (name.trim() === '') return i18n.t('classes.name.missing');
    if (roster.trim() === '') return i18n.t('classes.roster.missing');
    if (isEndInvalid) return i18n.t('users.end.past');
    if (!isCurrent) return error ? formatError(error, i18n) : i18n.t('classes.checking');
    if (plan?.refusal) return i18n.t('classes.no_room');
    return rosterProblem ?? (pending.length === 0 ? i18n.t(isForLabs ? 'classes.complete.users' : 'classes.complete') : undefined);
  };
  const disabledReason = isSubmitted ? undefined : findObstacle();

  const finish = () => {
    if (saved.current.length > 0) session.view.getState().navigate({ page: 'users', id: name.trim(), ...(isForLabs && { tab: 'lab' }) });
    showAccessSlips(session.view, saved.current);
  };
  const keepSlip = async ({ saved: enrolled, error: instanceError }: Enrollment, student: Student | undefined): Promise<BatchStepStatus> => {
    const { user, secret } = enrolled;
    // If the response that had a new user's secret was lost, the student would get no slip.
    const lacksSecret = student?.is_member === false && secret === undefined && !saved.current.some((earlier) => earlier.user.id === user.id);
    try {
      saved.current.push(lacksSecret ? await session.platform.call('user_secret_issue', { id: user.id }) : enrolled);
      return toStepStatus(instanceError);
    } catch (thrown) {
      return toStepStatus(toCommandRefused(thrown, '').error);
    }
  };
  const enroll = async (classSettings: ClassSettings) => {
    setSubmitted(true);
    const students = [...pending];
    const result = await batch.run(students, async (id) => {
      const steps: BatchStepStatus[] = [];
      const enrollments = await session.platform.call('class_enroll', { batch: id, class: classSettings, students });
      for (const [index, enrollment] of enrollments.entries()) steps.push(await keepSlip(enrollment, students[index]));
      return steps;
    });

    if (batch.isDialogOpen()) {
      if (result?.succeeded.length === students.length) finish();
    } else if (saved.current.some(({ secret }) => secret !== undefined)) {
      // Only this page has the secrets, so the offer stays. Opening the slips unasked could replace another form.
      const message = { key: 'slips.ready', values: { name: classSettings.name } } as const;
      offerAction(session.toasts, { kind: 'said', message }, { label: { key: 'slips.show' }, run: finish }, Infinity);
    }
  };

  const count = pending.length;
  const submitKey = isForLabs ? 'classes.submit.users' : 'classes.submit';
  const isNameInUse = !existing && users?.some(({ spec }) => spec.class === name.trim());
  return (
    <FormDialog
      title={existing ? i18n.t('classes.add.title', { name }) : i18n.t('classes.new.title')}
      subtitle={i18n.t('classes.new.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t(batch.progress ? 'dialog.close' : isSubmitted ? 'slips.continue' : 'dialog.cancel')}
      submit={{
        label: isSubmitted ? i18n.t('add_host.failed.retry') : count > 0 ? i18n.t(submitKey, { count }) : i18n.t(`${submitKey}.empty`),
        disabledReason,
      }}
      busyLabel={batch.progress && i18n.t('classes.creating')}
      note={
        !isSubmitted &&
        (error ?? plan) && (
          <div className={styles.verdict} aria-live="polite">
            {error ? <Notice tone="no">{formatError(error, i18n)}</Notice> : plan && <CapacityVerdict plan={plan} />}
          </div>
        )
      }
      onClose={batch.progress ? close : finish}
      onSubmit={() => {
        if (settings && disabledReason === undefined) void enroll(settings);
      }}
    >
      {isSubmitted ? (
        <>
          {batch.remaining && <p>{i18n.t('classes.incomplete', { count })}</p>}
          <BulkRunStatus run={batch} nameOf={studentName} />
          <BatchControls batch={batch} />
          {batch.progress && <p>{i18n.t('slips.later')}</p>}
        </>
      ) : (
        <>
          {!existing && (
            <Field
              label={i18n.t('classes.name')}
              hint={isNameInUse ? i18n.t('classes.name.in_use') : undefined}
              maxLength={CLASS_NAME_CHARS_MAX}
              value={name}
              onValue={setName}
            />
          )}
          <div className={styles.pair}>
            <Select
              label={i18n.t('classes.template')}
              hint={isForLabs ? i18n.t('classes.template.none.hint') : template && describeTemplate(template.spec, plan, i18n)}
              value={template?.value ?? ''}
              options={templates}
              onValue={(id) => {
                setTemplateId(id);
                setKeepsUserData(false);
              }}
            />
            <EndDateField day={endDay} onDay={setEndDay} isInvalid={isEndInvalid} />
          </div>
          <UserDataChoice
            userData={isForLabs ? undefined : template?.spec.first_boot?.user_data}
            plan={plan}
            isKept={keepsUserData}
            onKept={setKeepsUserData}
          />
          {canSharePages && !isForLabs && (
            <Checkbox
              label={i18n.t('overcommit.share')}
              hint={i18n.t('overcommit.share.risk')}
              checked={settings?.template.hardware?.share_pages === true}
              onCheck={setSharesPages}
            />
          )}
          <RosterField text={roster} onText={setRoster} problem={rosterProblem} />
          {plan && <StudentList plan={plan} />}
        </>
      )}
    </FormDialog>
  );
}

function studentName({ display_name: name }: Student): string {
  return name;
}

function toStepStatus(error: ApiError | null): BatchStepStatus {
  if (!error) return { state: 'succeeded', error };
  return { state: error.code === 'cancelled' ? 'cancelled' : 'failed', error };
}

/** The templates, preceded by a classmate's instance, so that late students get what the others have. */
function useTemplateChoices(existing: SchoolClass | undefined): readonly TemplateChoice[] {
  const i18n = useI18n();
  const templates = useSession().templates((state) => state.templates);
  const classmate = existing?.members.flatMap(({ owned }) => owned).find(({ instance }) => !isLabInstance(instance))?.instance.spec;

  const choices = [
    ...(classmate ? [{ value: '', label: i18n.t('classes.template.same', { name: classmate.name }), spec: classmate }] : []),
    ...templates.map((template) => ({ value: template.id, label: templateDisplayTitle(template, i18n), spec: template.spec })),
  ];
  const none = choices.slice(0, 1).map(({ spec }) => ({ value: 'none', label: i18n.t('classes.template.none'), spec, isForLabs: true }));
  const hasOnlyLabs = !classmate && existing?.members.some(({ owned }) => owned.length > 0) === true;
  return hasOnlyLabs ? [...none, ...choices] : [...choices, ...none];
}

function withoutInstances(plan: ClassPlan): ClassPlan {
  return { ...plan, refusal: null, students: plan.students.map((student) => ({ ...student, instance: null })) };
}

/** Lists the students who have no instance. The header makes the backend take each line as it is. */
function rosterOfUnequipped(existing: SchoolClass | undefined): string {
  const names = existing?.members.filter(({ user, owned }) => user.spec.role === 'owner' && owned.length === 0).map(({ user }) => userLabel(user)) ?? [];
  return names.length === 0 ? '' : ['Name', ...names, ''].join('\n');
}

function describeRosterProblem(problem: RosterProblem, i18n: I18n): string {
  const { kind, ...values } = problem;
  return i18n.t(`classes.roster.${kind}`, values);
}

function describeTemplate(spec: InstanceSpec, plan: ClassPlan | undefined, i18n: I18n): string {
  const withheld =
    plan?.withheld.flatMap((setting) => (setting === 'user_data' || setting === 'private_key' ? [] : [i18n.t(`classes.withheld.${setting}`)])) ?? [];
  return i18n.join(
    i18n.t('classes.template.size', { count: spec.vcpus, memory: spec.memory_mib, disk: totalDiskMib(spec) }),
    withheld.length > 0 ? i18n.t('classes.withheld', { settings: formatList(withheld, i18n.locale) }) : undefined,
  );
}

/** User data often holds passwords, so students get it only after the teacher has opted in. */
function UserDataChoice({
  userData,
  plan,
  isKept,
  onKept,
}: {
  userData: string | undefined;
  plan: ClassPlan | undefined;
  isKept: boolean;
  onKept: (isKept: boolean) => void;
}) {
  const i18n = useI18n();
  if (!userData) return null;
  return (
    <>
      <Checkbox label={i18n.t('classes.user_data')} hint={i18n.t('classes.user_data.hint')} checked={isKept} onCheck={onKept} />
      {plan?.withheld.includes('private_key') && <Notice tone="warn">{i18n.t('classes.user_data.private_key')}</Notice>}
      <Disclosure title={i18n.t('classes.user_data.show')}>
        <Log label={i18n.t('classes.user_data.show')} text={userData} />
      </Disclosure>
    </>
  );
}
