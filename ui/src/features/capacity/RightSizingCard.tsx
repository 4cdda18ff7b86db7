import { useEffect, useState } from 'react';
import { useShallow } from 'zustand/react/shallow';

import type { Instance, PoolHost, SizingAdvice } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { guaranteedMib } from '../../domain/elastic';
import { currentHardware } from '../../domain/hardware';
import { findInstance } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';

const ITEMS_AT_FIRST = 3;

/** Lists the instances whose history shows too many or too few resources. Renders nothing if there are none. */
export function RightSizingCard() {
  const { platform, pool } = useSession();
  const hostIds = pool(
    useShallow((state) => [...state.pool.hosts.values()].filter(({ host, link }) => host?.overcommit && link.state === 'connected').map(({ id }) => id)),
  );
  const [advice, setAdvice] = useState<readonly SizingAdvice[]>([]);
  useEffect(() => {
    let isActive = true;
    // A host that fails is reported elsewhere.
    void Promise.all(hostIds.map((host) => platform.call('list_sizing_advice', { host }).catch(() => []))).then((lists) => isActive && setAdvice(lists.flat()));
    return () => {
      isActive = false;
    };
  }, [platform, hostIds]);
  return advice.length > 0 && <AdviceList all={advice} />;
}

interface Entry {
  readonly host: PoolHost;
  readonly instance: Instance;
  readonly advice: SizingAdvice;
  /** Negative if the instance grows. */
  readonly freedMib: number;
}

function AdviceList({ all }: { all: readonly SizingAdvice[] }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const [isExpanded, setExpanded] = useState(false);
  const entries = all
    .flatMap((advice): Entry[] => {
      const found = findInstance(pool, advice.instance);
      if (!found || found.instance.pending_hardware) return [];
      const { spec } = found.instance;
      if (spec.vcpus === advice.vcpus && spec.memory_mib === advice.memory_mib) return [];
      return [{ ...found, advice, freedMib: guaranteedMib(spec) - guaranteedMib({ ...spec, memory_mib: advice.memory_mib }) }];
    })
    .sort((a, b) => Math.abs(b.freedMib) - Math.abs(a.freedMib));
  if (entries.length === 0) return null;
  const shown = isExpanded ? entries : entries.slice(0, ITEMS_AT_FIRST);
  const expand = shown.length < entries.length && (
    <Button small onClick={() => setExpanded(true)}>
      {i18n.t('sizing.all', { total: entries.length })}
    </Button>
  );
  return (
    <Card title={i18n.t('sizing.title')} actions={expand}>
      <Items>
        {shown.map((entry) => (
          <AdviceItem key={entry.instance.id} {...entry} />
        ))}
      </Items>
    </Card>
  );
}

function AdviceItem({ host, instance, advice, freedMib }: Entry) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const { name, vcpus, memory_mib: memory } = instance.spec;
  const apply = async () => {
    const config = { ...currentHardware(instance), vcpus: advice.vcpus, memory_mib: advice.memory_mib };
    const { pending_hardware: pending } = await platform.call('hardware_set', { machine: host.id, instance: instance.id, config });
    toasts.getState().show({ kind: 'said', message: { key: pending ? 'sizing.pending' : 'sizing.done', values: { name } } });
  };
  const isGrowing = advice.memory_mib > memory || advice.vcpus > vcpus;
  const sentences = [
    advice.memory_mib !== memory && i18n.t('sizing.memory', { peak: advice.memory_peak_mib ?? 0, size: memory }),
    advice.vcpus !== vcpus && i18n.t('sizing.cpu', { peak: Math.ceil(advice.cpu_peak_percent / 10) / 10, count: vcpus }),
    i18n.t('sizing.period', { count: advice.days }),
    freedMib > 0 && i18n.t('sizing.frees', { size: freedMib }),
  ];
  return (
    <Item
      icon={isGrowing ? 'up' : 'down'}
      tone={isGrowing ? 'warn' : 'plain'}
      title={
        <Link kind="name" to={{ page: 'instance', id: instance.id, tab: 'hardware' }}>
          {name}
        </Link>
      }
      actions={
        <Button small onClick={() => void apply().catch((thrown: unknown) => showCommandError(toasts, thrown))}>
          {i18n.t('sizing.apply', { count: advice.vcpus, size: advice.memory_mib })}
        </Button>
      }
    >
      {i18n.join(...sentences.filter((sentence) => sentence !== false))}
    </Item>
  );
}
