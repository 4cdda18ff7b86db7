import { useState } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Select } from '../../primitives/Field';
import { Card, Toolbar } from '../../primitives/Page';
import { PrintSheet } from '../../primitives/PrintSheet';
import { useLessons } from '../../session/lessons';
import { editionFor } from '../../session/lessons/catalogue';
import styles from './Lessons.module.css';
import { TeacherPage } from './TeacherPage';

/** Shows and prints the teacher's page of a lesson. */
export function TeacherPages() {
  const i18n = useI18n();
  const entries = useLessons().catalogue.store((state) => state.entries);
  const [selectedId, setSelectedId] = useState<string>();
  // Counts the requests, because not every web view reports that printing has ended.
  const [printRequest, setPrintRequest] = useState(0);
  const entry = entries.find(({ id }) => id === selectedId) ?? entries[0];
  if (!entry) return null;
  const page = <TeacherPage edition={editionFor(entry, i18n.locale)} />;
  const options = entries.map((option, index) => ({ value: option.id, label: `${index + 1}. ${editionFor(option, i18n.locale).lesson.title}` }));
  return (
    <>
      <Toolbar
        actions={
          <Button kind="primary" icon="print" onClick={() => setPrintRequest(printRequest + 1)}>
            {i18n.t('lessons.guide.print')}
          </Button>
        }
      >
        <div className={styles.picker}>
          <Select label={i18n.t('lessons.panel')} value={entry.id} options={options} onValue={setSelectedId} />
        </div>
      </Toolbar>
      <Card padded>{page}</Card>
      {printRequest > 0 && (
        <PrintSheet key={printRequest} label={i18n.t('lessons.guide')} onDone={() => setPrintRequest(0)}>
          {page}
        </PrintSheet>
      )}
    </>
  );
}
