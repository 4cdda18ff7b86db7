import { audienceHint, AUDIENCES } from '../../domain/ports';
import { useWords } from '../../i18n/useWords';
import { Choice, Field } from '../../primitives/Field';

interface PortFieldsProps {
  form: { readonly ports: string; readonly audience: string };
  set: (field: 'ports' | 'audience') => (value: string) => void;
  /** What is wrong with the ports. */
  problem: string | undefined;
  /** The pool's address, where the ports will be found there. */
  poolAddress: string | undefined;
}

/** An instance's ports, and who uses them. At an address of its own all are open, so the list opens none. */
export function PortFields({ form, set, problem, poolAddress }: PortFieldsProps) {
  const words = useWords();
  const audience = AUDIENCES.find((one) => one === form.audience) ?? 'me';
  const ports = audience === 'lan' ? 'start.ports.lan' : 'start.ports';
  return (
    <>
      <Field label={words.t(ports)} value={form.ports} onValue={set('ports')} problem={problem} hint={words.t(`${ports}.hint`)} />
      <Choice
        label={words.t('start.audience')}
        value={form.audience}
        onValue={set('audience')}
        options={AUDIENCES.map((one) => ({ value: one, label: words.t(`start.audience.${one}`) }))}
        hint={words.say(audienceHint(audience, poolAddress))}
      />
    </>
  );
}
