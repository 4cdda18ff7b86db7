import type { StudentLab } from '../../../api/generated/contract';
import { layOutLab, NODE_HEIGHT, type DiagramCable } from '../../../domain/labDiagram';
import { useI18n } from '../../../i18n/useI18n';
import { Icon } from '../../../primitives/Icon';
import { tooltipProps } from '../../../primitives/Tooltip';
import styles from './Diagram.module.css';

/** In a narrow window the diagram is squeezed, as far as a usual address still fits between two cables. */
const SCALE_MIN = 0.78;

interface DiagramProps {
  copy: StudentLab;
  /** The node whose console is open. */
  selected: string | undefined;
  /** Why no cable can be changed at the moment. */
  blocker: string | undefined;
  onSelect: (node: string) => void;
  onToggleCable: (cable: DiagramCable) => void;
}

/** A student's instances and networks. An instance opens its console, and a plug pulls its cable. */
export function Diagram({ copy, selected, blocker, onSelect, onToggleCable }: DiagramProps) {
  const i18n = useI18n();
  const { width, height, lineStart, nodes, networks, cables } = layOutLab(copy.instances, copy.added_networks);
  const across = (x: number) => `${String((100 * x) / width)}%`;
  const networkName = (name: string | null) => name ?? i18n.t('lab.pool_network');

  const renderPlug = (cable: DiagramCable) => {
    const { instance, network, address, index, x, y } = cable;
    const label = i18n.t(cable.is_connected ? 'lab.cable.pull' : 'lab.cable.plug', { name: instance.node, network: networkName(network) });
    const exists = instance.state !== 'missing' && instance.state !== 'host_off';
    const reason = network === null ? i18n.t('lab.cable.fixed') : exists ? blocker : i18n.t(`lab.state.${instance.state}`);

    return (
      <span key={index} className={styles.plug} style={{ left: across(x), top: y }}>
        <button
          type="button"
          aria-label={label}
          {...tooltipProps(reason)}
          aria-disabled={reason !== undefined}
          data-pulled={!cable.is_connected}
          onClick={() => reason === undefined && onToggleCable(cable)}
        >
          <Icon name={cable.is_connected ? 'plug' : 'close'} />
        </button>
        <small>{address}</small>
      </span>
    );
  };

  return (
    <div role="group" aria-label={i18n.t('lab.diagram')} className={styles.frame} style={{ flexBasis: width * SCALE_MIN + 8 }}>
      <div className={styles.canvas} style={{ minWidth: width * SCALE_MIN, maxWidth: width, height }}>
        <svg width="100%" height={height} aria-hidden="true">
          {networks.map(({ name, y }) => (
            <line key={name} className={styles.network} x1={across(lineStart)} x2={across(width - 8)} y1={y} y2={y} />
          ))}
          {cables.map(({ x, y, is_connected }) => (
            <line key={x} className={styles.cable} data-pulled={!is_connected} x1={across(x)} x2={across(x)} y1={NODE_HEIGHT} y2={y} />
          ))}
        </svg>

        {networks.map(({ name, y }) => (
          <span key={name} className={styles.label} style={{ top: y, width: across(lineStart - 8) }} {...tooltipProps(networkName(name))}>
            {networkName(name)}
          </span>
        ))}

        {nodes.map(({ instance, x, width: nodeWidth }) => (
          <div key={instance.node}>
            <button
              type="button"
              className={styles.node}
              style={{ left: across(x), width: across(nodeWidth), height: NODE_HEIGHT }}
              {...tooltipProps(instance.node)}
              aria-current={instance.node === selected}
              data-state={instance.state}
              onClick={() => onSelect(instance.node)}
            >
              <b>{instance.node}</b> <small>{i18n.t(`lab.state.${instance.state}`)}</small>
            </button>
            {cables.filter((cable) => cable.instance === instance).map(renderPlug)}
          </div>
        ))}
      </div>
    </div>
  );
}
