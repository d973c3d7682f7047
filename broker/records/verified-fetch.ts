/** Fetches batches that this node will decode. */
import { isChecksumValid } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import type { FetchRequest, FetchResult } from './operations/fetch.ts'
import type { RemoteNode } from './remote-node.ts'

/** Repeats the fetch as `suspect` if a checksum is wrong, so that a leader with a corrupt log detects it and another replica takes over. */
export async function fetchVerified(leader: Pick<RemoteNode, 'fetch'>, request: FetchRequest): Promise<readonly FetchResult[]> {
  const results = await leader.fetch(request)
  if (results.every(({ batches }) => batches.flatMap(splitBatches).every((batch) => isChecksumValid(batch)))) return results
  return leader.fetch({ ...request, partitions: request.partitions.map((entry) => ({ ...entry, isSuspect: true })) })
}
