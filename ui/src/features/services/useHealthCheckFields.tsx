import { useState } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';

const PATH_PATTERN = /^\/(?:(?!["'\\#`$])[!-~]){0,199}$/;

/** The fields of a service's health check. Without a path, the check only connects to the port. */
export function useHealthCheckFields(initialPath: string | null) {
  const i18n = useI18n();
  const [isHttp, setHttp] = useState(initialPath !== null);
  const [text, setText] = useState(initialPath ?? '/');

  const path = isHttp ? text.trim() : null;
  const problem = path === null || PATH_PATTERN.test(path) ? undefined : i18n.t('services.check.bad');
  const fields = (
    <>
      <Checkbox label={i18n.t('services.web')} checked={isHttp} onCheck={setHttp} hint={i18n.t('services.web.hint')} />
      {isHttp && <Field label={i18n.t('services.check')} value={text} onValue={setText} problem={problem} />}
    </>
  );
  return { path, problem, fields };
}
