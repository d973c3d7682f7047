/** Downloads a part of a partition's archive and checks it against the manifest. Bypasses the cache, and runs on any node. */
import { anyTopic, existingPartition } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ArchiveProblem, VerifyArchiveRequest, VerifyArchiveResponse } from '../../../protocol/gen/tidemark/v1/archive.ts'
import type { Extent, Manifest } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { chunksOf } from '../chunks.ts'
import { manifestFolder, partitionFolder } from '../layout.ts'
import { type ArchiveLoader, ManifestIndex } from '../manifest-index.ts'
import { STORE_CONCURRENCY } from '../store/object-store.ts'
import { type ArchiveOperationDeps, beginOperation } from './source.ts'
import { readManifest } from '../read-manifest.ts'

/** One call ends after this many bytes or objects. */
const STEP_BYTES = 64 * 1024 * 1024
const STEP_OBJECTS = 64

export async function verifyArchive(
  context: RequestContext,
  broker: ArchiveOperationDeps,
  { topic: name, partition, offset }: VerifyArchiveRequest,
): Promise<VerifyArchiveResponse> {
  const { stores } = await beginOperation(context, broker)
  context.access.check('describe', 'topic', name)
  const store = await stores.at()
  for (;;) {
    const { image } = broker.view
    const topic = anyTopic(image, name)
    existingPartition(topic, partition)
    const state = topic.archives?.get(partition)
    if (state === undefined || state.manifest === '') return { nextOffset: undefined, verifiedBytes: 0, problems: [] }
    const key = manifestFolder(partitionFolder(image.clusterId, topic.topicId, partition)) + state.manifest
    const response = await readManifest(store, key, context.signal).then(
      (manifest) => verifyFrom(manifest, Math.max(offset, state.startOffset), stores),
      (error: unknown) => ({ nextOffset: undefined, verifiedBytes: 0, problems: [problemOf(error, state.startOffset, state.endOffset)] }),
    )
    if (response.problems.length === 0) return response
    // The leader may have replaced the objects meanwhile. A busy partition has a new manifest each time, so only a missing one counts.
    await broker.catchUp.requireSync()
    const isReplaced = anyTopic(broker.view.image, name).archives?.get(partition)?.manifest !== state.manifest
    if (!isReplaced || (await store.get(key, undefined, context.signal)) !== undefined) return response
  }
}

async function verifyFrom(manifest: Manifest, from: number, loader: ArchiveLoader): Promise<VerifyArchiveResponse> {
  const problems: ArchiveProblem[] = []
  const report = (problem: ArchiveProblem): void => {
    const last = problems.at(-1)
    if (last?.message === problem.message) problems[problems.length - 1] = { ...last, endOffset: problem.endOffset }
    else problems.push(problem)
  }
  const page = (extent: Extent): Promise<readonly Extent[]> =>
    loader.page(extent).catch((error: unknown) => {
      report(problemOf(error, extent.baseOffset, extent.endOffset))
      return []
    })
  let [verifiedBytes, count] = [0, 0]
  for await (const object of new ManifestIndex(manifest, { page, chunk: (ref) => loader.chunk(ref) }).objects(from)) {
    const found = await mapConcurrently(chunksOf(object), STORE_CONCURRENCY, (ref) =>
      loader.chunk(ref).then(
        () => [],
        (error: unknown) => [problemOf(error, ref.baseOffset, ref.endOffset)],
      ),
    )
    for (const problem of found.flat()) report(problem)
    verifiedBytes += object.sizeBytes
    if (verifiedBytes >= STEP_BYTES || ++count >= STEP_OBJECTS) return { nextOffset: object.endOffset, verifiedBytes, problems }
  }
  return { nextOffset: undefined, verifiedBytes, problems }
}

/** Rethrows an error that says nothing about the object, such as an outage of the store. */
function problemOf(error: unknown, startOffset: number, endOffset: number): ArchiveProblem {
  const { code, message } = TidemarkError.from(error)
  if (code !== 'ARCHIVE_CORRUPT') throw error
  return { startOffset, endOffset, message }
}
