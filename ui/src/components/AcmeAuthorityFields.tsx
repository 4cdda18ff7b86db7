import { useState } from 'react';

import type { AcmeOrder } from '../api/generated/contract';
import { useI18n } from '../i18n/useI18n';
import { Field, TextArea } from '../primitives/Field';
import { Disclosure, Stack } from '../primitives/Panel';

type Authority = Pick<AcmeOrder, 'directory' | 'directory_ca'>;

/** Chooses another ACME authority than Let's Encrypt. */
export function AcmeAuthorityFields<Settings extends Authority>({ value, onChange }: { value: Settings; onChange: (value: Settings) => void }) {
  const i18n = useI18n();
  const [startsOpen] = useState(value.directory !== null);

  return (
    <Disclosure title={i18n.t('certificate.authority')} startsOpen={startsOpen}>
      <Stack>
        <Field
          label={i18n.t('certificate.directory')}
          hint={i18n.t('certificate.directory.hint')}
          value={value.directory ?? ''}
          onValue={(text) => onChange({ ...value, directory: text.trim() || null })}
        />
        <TextArea
          isCode
          rows={4}
          label={i18n.t('certificate.root')}
          hint={i18n.t('certificate.root.hint')}
          value={value.directory_ca ?? ''}
          onValue={(text) => onChange({ ...value, directory_ca: text || null })}
        />
      </Stack>
    </Disclosure>
  );
}
