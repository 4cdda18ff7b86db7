// The Lab tab of a class: its students' results, and the labs that it can be given.

import { useState } from 'react';

import type { Lab } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { Card, EmptyState } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useLabs } from '../../session/useLabs';
import { AssignLabDialog } from './AssignLabDialog';
import { LabLibrary } from './LabLibrary';
import { LabResults } from './LabResults';

export function ClassLabTab({ className }: { className: string }) {
  const i18n = useI18n();
  const { host, library, classLab, error, reload } = useLabs(className);
  const [assigning, setAssigning] = useState<Lab>();
  const problem = error && <Notice tone="no">{formatError(error, i18n)}</Notice>;

  if (host === undefined || !library || !classLab) {
    return (
      problem ?? (
        <Card>
          <EmptyState icon="flask" title={i18n.t(host === undefined ? 'labs.no_host' : 'labs.loading')} />
        </Card>
      )
    );
  }

  return (
    <>
      {problem}
      <LabResults key={classLab.assignment?.lab} host={host} library={library} classLab={classLab} onChanged={reload} />
      <LabLibrary host={host} library={library} assigned={classLab.assignment?.lab} onAssign={setAssigning} onChanged={reload} />
      {assigning && <AssignLabDialog host={host} lab={assigning} classLab={classLab} onDone={reload} onClose={() => setAssigning(undefined)} />}
    </>
  );
}
