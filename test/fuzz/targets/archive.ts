/** Fuzz targets for the manifests, pages, restore points and chunks of the archive. */
import { isDeepStrictEqual } from 'node:util'
import { archivedImage } from '../../../broker/archive/catalog.ts'
import { chunkBytes, chunksOf, decodeChunk } from '../../../broker/archive/chunks.ts'
import { encodeDocument } from '../../../broker/archive/documents.ts'
import { manifestName, partitionFolder } from '../../../broker/archive/layout.ts'
import { emptyManifest, pageExtent, summarize } from '../../../broker/archive/manifest.ts'
import { readManifest, readPage } from '../../../broker/archive/read-manifest.ts'
import { readPoint } from '../../../broker/archive/restore/point-source.ts'
import { EMPTY_IMAGE } from '../../../controller/metadata/image.ts'
import { imageToSnapshot } from '../../../controller/metadata/snapshot.ts'
import { encodeTable } from '../../../log/transactions/number-tables.ts'
import { crc32c } from '../../../protocol/records/crc32c.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Extent, Manifest, ManifestPage, RestorePoint } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import { ArchiveState } from '../../../protocol/gen/tidemark/v1/metadata.ts'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import { repairDocument } from '../checksums.ts'
import { must, type Target } from '../target.ts'

const FOLDER = partitionFolder('A'.repeat(22), 'B'.repeat(22), 0)
const ABORTED_FIELDS = ['producerId', 'firstOffset', 'markerOffset'] as const
const { signal } = new AbortController()

const storeWith = (content: Buffer) => ({ url: 'file:///archive', get: async () => content })

/** Returns `value`, or occasionally a boundary number. */
function mostly(chance: Chance, value: number): number {
  return chance() < 0.97 ? value : pick(chance, [0, 1, 100, 2 ** 32, Number.MAX_SAFE_INTEGER])
}

function sampleObject(chance: Chance, baseOffset: number): Extent {
  const ends = pick(chance, [[100], [1, 100], [30, 60, 100]]).map((delta) => mostly(chance, baseOffset + delta))
  const chunks = ends.map((endOffset) => ({ endOffset, batchBytes: 972, abortedBytes: 28, maxTimestamp: 1000, crc: 7 }))
  return {
    key: `${FOLDER}${baseOffset}.log`,
    url: pick(chance, ['', 'file:///source']),
    baseOffset: mostly(chance, baseOffset),
    endOffset: mostly(chance, baseOffset + 100),
    sizeBytes: mostly(chance, 1000 * chunks.length),
    maxTimestamp: 1000,
    retainedFromMs: 1000,
    chunks,
  }
}

function sampleManifest(chance: Chance): Buffer {
  const manifest: Manifest = {
    ...emptyManifest(mostly(chance, pick(chance, [0, 50, 250]))),
    gaps: pick(chance, [undefined, { ranges: [{ startOffset: mostly(chance, 120), endOffset: mostly(chance, 200) }] }]),
    topic: { name: 'orders', partitions: 3, replicas: 3, configs: { 'retention.ms': '1d' }, metadataVersion: 9 },
    endOffset: mostly(chance, 300),
    epochs: [{ epoch: 2, startOffset: 0 }],
    startMoves: [{ offset: 50, atMs: 1000 }],
    pages: [pageExtent(`${FOLDER}0.page`, [sampleObject(chance, 0)])],
    objects: [sampleObject(chance, 100), sampleObject(chance, 200)],
  }
  return Buffer.concat(encodeDocument(Manifest, manifest))
}

function samplePage(chance: Chance): Buffer {
  return Buffer.concat(encodeDocument(ManifestPage, { objects: [sampleObject(chance, 0), sampleObject(chance, 100)] }))
}

function samplePoint(chance: Chance): Buffer {
  const offsets = { stableOffset: mostly(chance, 200), endOffset: mostly(chance, 300) }
  const partitions = [{ topicId: 'B'.repeat(22), partition: 0, leaderEpoch: 2, manifest: manifestName(2, 7), ...offsets }]
  return Buffer.concat(encodeDocument(RestorePoint, { metadata: imageToSnapshot(EMPTY_IMAGE), partitions }))
}

function documentsFrom(fresh: (chance: Chance) => Buffer): Pick<Target, 'seeds' | 'fresh' | 'repair'> {
  return { seeds: (seed) => Array.from({ length: 40 }, (_, at) => fresh(streamOf(seed, `document ${at}`))), fresh, repair: repairDocument }
}

function checkObject(object: Extent): void {
  const chunks = chunksOf(object)
  must(chunks.at(-1)?.endOffset === object.endOffset, 'the chunks cover the offsets of their object')
  for (const chunk of chunks) {
    must(chunk.baseOffset < chunk.endOffset, 'a reader advances with every chunk')
    must(chunk.position + chunkBytes(chunk) <= object.sizeBytes, 'a chunk is within its object')
  }
}

export const archiveTargets: readonly Target[] = [
  {
    name: 'archive-manifest',
    what: 'the manifest of an archived partition (readManifest), with a round trip; its summary is valid cluster metadata',
    ...documentsFrom(sampleManifest),
    async run(input) {
      const manifest = await readManifest(storeWith(input), 'manifest', signal)
      const again = await readManifest(storeWith(Buffer.concat(encodeDocument(Manifest, manifest))), 'manifest', signal)
      must(isDeepStrictEqual(again, manifest), 'the same manifest')
      const state = summarize(manifest, 'manifest', FOLDER)
      ArchiveState.decode(ArchiveState.encode({ ...state, epochs: [...state.epochs], lenderIds: [...state.lenderIds] }).finish())
      for (const object of manifest.objects) checkObject(object)
    },
  },
  {
    name: 'archive-page',
    what: 'a page of a manifest (readPage); it can be copied, and the chunks of each object cover that object',
    ...documentsFrom(samplePage),
    weight: 0.5,
    async run(input) {
      const objects = await readPage(storeWith(input), 'page', signal)
      for (const object of objects) checkObject(object)
      encodeDocument(Manifest, { ...emptyManifest(0), pages: [pageExtent('copy', objects)] })
    },
  },
  {
    name: 'archive-point',
    what: "a restore point (readPoint); its manifests are in their partitions' folders, and its metadata is applied or refused",
    ...documentsFrom(samplePoint),
    weight: 0.3,
    async run(input) {
      const { metadata, partitions } = await readPoint(storeWith(input), 'point', signal)
      for (const { manifest, stableOffset, endOffset } of partitions)
        must(/^[\d-]*$/.test(manifest) && stableOffset <= endOffset, 'a partition has a plain manifest name and ordered offsets')
      archivedImage('cluster', metadata)
    },
  },
  {
    name: 'archive-chunk',
    what: 'the aborted transactions of a chunk, after its checksum check (decodeChunk), with a round trip',
    seeds: () => [
      encodeTable(
        ABORTED_FIELDS,
        [1, 2].map((producerId) => ({ producerId, firstOffset: 5, markerOffset: 8 + producerId })),
      ),
    ],
    weight: 0.2,
    run(input) {
      const chunk = decodeChunk({ endOffset: 1, batchBytes: 0, abortedBytes: input.length, maxTimestamp: 0, crc: crc32c(input) }, input)
      if (chunk === undefined) throw new TidemarkError('ARCHIVE_CORRUPT')
      must(input.length === 0 || encodeTable(ABORTED_FIELDS, chunk.aborted).equals(input), 'no aborted transaction is dropped')
    },
  },
]
