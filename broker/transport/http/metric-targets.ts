/** Prometheus HTTP service discovery: one target for each node of this machine, including those that are down. */
import { nodesOfMachine } from '../../../controller/metadata/machines.ts'
import { formatAddress } from '../../../protocol/naming/addresses.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { addressedFor } from '../../topics/operations/topics.ts'

export function renderMetricTargets(context: RequestContext, broker: Broker): string {
  const machine = broker.config.machine.firstNodeId ?? broker.config.nodeId
  const targets = nodesOfMachine(broker.view.image, machine)
    .sort((a, b) => a.nodeId - b.nodeId)
    .map(addressedFor(broker, context))
    .map(({ host, port }) => formatAddress(host, port))
  return `${JSON.stringify([{ targets, labels: { machine: String(machine) } }])}\n`
}
