import { useState } from 'react';

import { servicesOf } from '../../domain/services';
import { useWords } from '../../i18n/useWords';
import { Lines } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { useOrder } from '../../session/useOrder';

/** What a service shows who asks over TLS. The one that it has is not shown: its key is there, too. */
export function Certificate({ id }: { id: string }) {
  const session = useSession();
  const words = useWords();
  const pool = session.pool((state) => state.pool);
  const served = servicesOf(pool).find(({ service }) => service.id === id);
  const [pem, setPem] = useState('');
  const { isBusy, close, order } = useOrder();
  if (!served) return null;
  const { service, machine } = served;
  const isNone = pem.trim() === '';
  const ends = isNone && service.has_certificate === true;
  // Text from a web page or a mail has other spaces and line breaks; the agent normalizes them.
  const flattened = pem.replace(/\s+/g, ' ');
  const lacks = isNone ? undefined : ['BEGIN CERTIFICATE', 'PRIVATE KEY'].find((part) => !flattened.includes(part));
  const problem = lacks === undefined ? undefined : words.t('services.certificate.lacks', { part: lacks });
  const why = isNone && !ends ? words.t('services.certificate.none') : problem;
  const submit = async () => {
    const certificate = isNone ? null : pem;
    await order(session.platform.call('service_certificate_set', { machine: machine.id, service: id, certificate }));
  };
  return (
    <FormDialog
      title={words.t('services.certificate.ask', { name: service.name })}
      line={words.t('services.certificate.line')}
      closeLabel={words.t('dialog.close')}
      cancel={words.t('dialog.cancel')}
      submit={{ label: words.t(ends ? 'services.certificate.end' : 'services.certificate.yes'), why }}
      working={isBusy ? words.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && why === undefined) void submit();
      }}
    >
      <Lines
        label={words.t('services.certificate.pem')}
        value={pem}
        onValue={setPem}
        hint={words.t(service.has_certificate === true ? 'services.certificate.there' : 'services.certificate.hint')}
        problem={problem}
        isCode
      />
    </FormDialog>
  );
}
