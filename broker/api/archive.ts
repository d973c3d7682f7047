/** The archive and restores, and the calls between the nodes that take a restore point. */
import { cluster, topic } from '../access/required-permissions.ts'
import { createRestorePoint } from '../archive/operations/create-point.ts'
import { sealPartitions } from '../archive/operations/delete-topics.ts'
import { describeArchive, reportArchive } from '../archive/operations/describe.ts'
import { listArchive } from '../archive/operations/list.ts'
import { restoreCluster } from '../archive/operations/restore-cluster.ts'
import { restoreTopic } from '../archive/operations/restore-topic.ts'
import { verifyArchive } from '../archive/operations/verify.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { withStoreWatchdog } from '../archive/operations/store-watchdog.ts'

export const ARCHIVE_METHODS: MethodTable<Broker, 'Archive' | 'ArchiveReports'> = {
  'Archive/DescribeArchive': { permissions: [topic('describe')], run: describeArchive },
  'Archive/ListArchive': { permissions: [cluster('alter')], run: withStoreWatchdog(listArchive) },
  'Archive/VerifyArchive': { permissions: [cluster('alter'), topic('describe')], run: withStoreWatchdog(verifyArchive) },
  'Archive/CreateRestorePoint': {
    permissions: [cluster('alter')],
    audit: { requested: () => ({ action: 'create-restore-point', type: 'cluster', name: '' }) },
    run: withStoreWatchdog(createRestorePoint),
  },
  // `read` refers to the archived topic, and `create` to the new one.
  'Archive/RestoreTopic': { permissions: [cluster('alter'), topic('read'), topic('create')], run: withStoreWatchdog(restoreTopic) },
  'Archive/RestoreCluster': { permissions: [cluster('alter')], run: withStoreWatchdog(restoreCluster) },
  'ArchiveReports/ReportArchive': { kind: 'read', run: (_, broker, request) => reportArchive(broker, request) },
  'ArchiveReports/AdvancePoint': {
    kind: 'read',
    run: (_, broker, request) => {
      // The nodes of a machine take their last point after they have stopped serving clients.
      if (!broker.isStopping) broker.checkServing()
      return broker.archive.points.advance(request)
    },
  },
  'ArchiveReports/SealPartitions': { kind: 'read', run: ({ signal }, broker, request) => sealPartitions(broker, request, signal) },
}
