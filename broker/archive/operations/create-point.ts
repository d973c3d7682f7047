/** Takes a restore point on request. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Archive } from '../archive.ts'
import { type ArchiveOperationDeps, beginOperation } from './source.ts'

type CreatePointDeps = Omit<ArchiveOperationDeps, 'archive'> & { readonly archive: Archive }

export async function createRestorePoint(context: RequestContext, broker: CreatePointDeps): Promise<{ readonly timeMs: number }> {
  await beginOperation(context, broker)
  const { points, node } = broker.archive
  try {
    return { timeMs: await points.request(true, node.router.failoverMs, context.signal) }
  } catch (caught) {
    const { code, message } = TidemarkError.from(caught)
    throw new TidemarkError(code, `cannot take a restore point: ${message}`, { cause: caught })
  }
}
