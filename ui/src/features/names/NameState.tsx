import type { NameStatus } from '../../api/generated/contract';
import { audienceOfName } from '../../domain/names';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Status } from '../../primitives/Page';

export function NameAudience({ name }: { name: NameStatus }) {
  const i18n = useI18n();
  return <Badge tone={name.is_public ? 'warn' : 'accent'}>{i18n.t(`exposure.audience.${audienceOfName(name)}`)}</Badge>;
}

export function NameState({ name: { answers } }: { name: NameStatus }) {
  const i18n = useI18n();
  return <Status tone={answers ? 'ok' : 'warn'}>{i18n.t(answers ? 'exposure.status.active' : 'exposure.status.no_response')}</Status>;
}
