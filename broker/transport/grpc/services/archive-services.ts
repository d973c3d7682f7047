/** The `Archive` service for clients, and the `ArchiveReports` service, which only other nodes call. */
import type { ArchiveServer } from '../../../../protocol/gen/tidemark/v1/archive.ts'
import type { ArchiveReportsServer } from '../../../../protocol/gen/tidemark/v1/archive_reports.ts'
import { audited } from '../../../access/audit/audited.ts'
import { describeArchive, reportArchive } from '../../../archive/operations/describe.ts'
import type { Broker } from '../../../broker.ts'
import { encodeDescription, encodeReport } from './archive-codec.ts'
import { handlersFor, same, signalOf, unary } from '../calls.ts'
import { withStoreWatchdog } from '../../../archive/operations/store-watchdog.ts'

/** The operations that use the store are loaded on demand, so that a status request to a node without an archive does not load them. */
export function createArchiveService(broker: Broker): ArchiveServer {
  const handle = handlersFor(broker)
  const list = withStoreWatchdog(async () => (await import('../../../archive/operations/list.ts')).listArchive)
  const verify = withStoreWatchdog(async () => (await import('../../../archive/operations/verify.ts')).verifyArchive)
  const createPoint = withStoreWatchdog(async () => (await import('../../../archive/operations/create-point.ts')).createRestorePoint)
  const restoreTopic = withStoreWatchdog(async () => (await import('../../../archive/operations/restore-topic.ts')).restoreTopic)
  const restoreCluster = withStoreWatchdog(async () => (await import('../../../archive/operations/restore-cluster.ts')).restoreCluster)
  return {
    describeArchive: handle(same, describeArchive, encodeDescription),
    listArchive: handle(same, list, same),
    verifyArchive: handle(same, verify, same),
    createRestorePoint: handle(
      same,
      audited(createPoint, { requested: () => ({ action: 'create-restore-point', type: 'cluster', name: '' }) }),
      same,
    ),
    restoreTopic: handle(same, restoreTopic, same),
    restoreCluster: handle(same, restoreCluster, same),
  }
}

export function createArchiveReportsService(broker: Broker): ArchiveReportsServer {
  return {
    reportArchive: unary((request) => reportArchive(broker, request).then(encodeReport)),
    advancePoint: unary(async (request) => {
      // The nodes of a machine take their last point after they have stopped serving clients.
      if (!broker.isStopping) broker.checkServing()
      return (await broker.lazyArchive.load()).points.advance(request)
    }),
    sealPartitions: unary(async (request, call) => {
      const signal = signalOf(call)
      return (await import('../../../archive/operations/delete-topics.ts')).sealPartitions(broker, request, signal)
    }),
  }
}
