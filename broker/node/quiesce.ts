/**
 * Gives the last machine of a cluster a restore point with every acknowledged write. A point needs the leaders of all partitions, so the
 * supervisor completes each step on all its nodes before it stops any of them.
 */
import { machineCount } from '../../controller/metadata/machines.ts'
import { allBrokers, isAvailable } from '../../controller/metadata/lookup.ts'
import type { Broker } from '../broker.ts'

export type QuiesceStep = 'finish-deliveries' | 'stop-serving' | 'take-point'

/** Does nothing if a broker on another machine is available, because the node must then serve until its leaderships have moved. */
export async function quiesce(broker: Broker, step: QuiesceStep, graceMs: number): Promise<void> {
  if (machineCount(allBrokers(broker.view.image).filter((node) => node.nodeId === broker.config.nodeId || isAvailable(node))) > 1) return
  switch (step) {
    case 'finish-deliveries':
      // Routes and webhooks need the other nodes to serve their last requests.
      await Promise.all([broker.routes.finish(graceMs), broker.webhooks.finish(graceMs)])
      return
    case 'stop-serving':
      broker.stopServing()
      // Writes in flight are still acknowledged. The supervisor limits this wait, and reports a timeout.
      for (const partition of broker.partitions.all())
        if (partition.isLeader && !partition.isRetired)
          await new Promise((resolve) => partition.when('committed', partition.log.logEndOffset, Number.POSITIVE_INFINITY, resolve))
      return
    case 'take-point': {
      const { archive } = broker
      // After a failure, each node tries again when it stops, and logs the error.
      await archive.points.request(false, graceMs, archive.stores.signal).catch(() => {})
    }
  }
}
