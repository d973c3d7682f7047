/** The archive services for clients and other nodes, each loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const ARCHIVE: LazyService = {
  name: 'tidemark.v1.Archive',
  calls: ['DescribeArchive', 'ListArchive', 'VerifyArchive', 'CreateRestorePoint', 'RestoreTopic', 'RestoreCluster'],
  async load(broker) {
    const [{ ArchiveService }, { createArchiveService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/archive.ts'),
      import('./archive-services.ts'),
    ])
    return { definition: ArchiveService, implementation: createArchiveService(broker) }
  },
}

export const ARCHIVE_REPORTS: LazyService = {
  name: 'tidemark.v1.ArchiveReports',
  calls: ['ReportArchive', 'AdvancePoint', 'SealPartitions'],
  async load(broker) {
    const [{ ArchiveReportsService }, { createArchiveReportsService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/archive_reports.ts'),
      import('./archive-services.ts'),
    ])
    return { definition: ArchiveReportsService, implementation: createArchiveReportsService(broker) }
  },
}
