import type { SkippedFile } from '../../domain/classResults';
import { useI18n } from '../../i18n/useI18n';
import { Card, Item, Items } from '../../primitives/Page';

/** Names each file that was not used, with the reason. */
export function SkippedFiles({ files }: { files: readonly SkippedFile[] }) {
  const i18n = useI18n();
  if (files.length === 0) return null;
  return (
    <Card title={i18n.t('lessons.skipped')}>
      <Items>
        {files.map(({ file, problem }, index) => (
          <Item key={index} icon="warning" tone="warn" title={file}>
            {i18n.format(problem)}
          </Item>
        ))}
      </Items>
    </Card>
  );
}
