/** One fuzz target for each small file of a data directory, such as checkpoints and indexes. */
import { isDeepStrictEqual } from 'node:util'
import { type Checkpoint, parseCheckpoint, serializeCheckpoint } from '../../../log/checkpoint.ts'
import { readIdentity, takeCleanShutdown, writeIdentity } from '../../../log/directory/directory-owner.ts'
import { decodeRecords, encodeHeader } from '../../../log/journal/journal-format.ts'
import { LeaderEpochs } from '../../../log/leader-epochs.ts'
import { OffsetIndex } from '../../../log/segments/offset-index.ts'
import { readPartitionFile } from '../../../log/directory/partition-directory.ts'
import { ProducerState } from '../../../log/producer-state.ts'
import { TimeIndex } from '../../../log/segments/time-index.ts'
import { patchBatch } from '../../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { batchOf, DATA, overwrite } from '../../log/support.ts'
import { batchFrom, markerOf } from '../../log/transaction-support.ts'
import { repairEpochs, repairJson, repairSnapshot } from '../checksums.ts'
import { must, type Target } from '../target.ts'
import { lieAbout } from './recovery.ts'

const text = (...lines: readonly string[]): Buffer => Buffer.from(lines.join('\n'))

const SALT = Buffer.from('8 random')

function journalFile(): Buffer {
  const records = [
    { target: 'orders-0/00000000000000000000.log/AAAAAAAAAAAA', position: 70, data: [batchOf(['a']), batchOf(['b', 'c'])] },
    { target: 'orders-0', position: 0, data: [] },
  ]
  return Buffer.concat(records.flatMap((record) => [encodeHeader(SALT, record), ...record.data]))
}

function producerSnapshot(): Buffer {
  const state = new ProducerState()
  for (let id = 0; id < 3; id++)
    for (let batch = 0; batch < 3; batch++)
      state.update({ producerId: id, epoch: 0, baseSequence: batch * 2, recordCount: 2 }, batch * 6 + id * 2, 1000, 100)
  return state.serialize(100)
}

/** A snapshot in version 3, with a committed, an aborted and an open transaction. */
function snapshotWithTransactions(): Buffer {
  const state = new ProducerState()
  const records = (id: number): Buffer => batchFrom({ id, epoch: 0, baseSequence: 0, isTransactional: true }, [['k', 'v']])
  state.update({ producerId: 1, epoch: 0, baseSequence: 0, recordCount: 1 }, 0, 1000, 100)
  for (const [offset, batch] of [records(1), records(2), markerOf(1, true), records(3), markerOf(2, false)].entries()) {
    patchBatch(batch, 0, offset, 0)
    state.updateTransactions(batch, 1000, 100)
  }
  return state.serialize(100)
}

async function fileWith(path: string, content: Buffer): Promise<MemoryFiles> {
  const files = new MemoryFiles()
  await files.makeDirectory(DATA)
  await overwrite(files, path, content)
  return files
}

/** Valid JSON of the wrong shape. */
const OTHER_JSON: readonly Buffer[] = ['null', '[]', '1', '"x"', '{"version":null}'].map((one) => text(one))

const IDENTITY = `${DATA}/meta.properties.json`

const CHECKPOINT: Checkpoint = {
  logStartOffset: 3,
  recoveryOffset: 900,
  activeSinceMs: 1_700_000_000_000,
  segments: [
    { baseOffset: 0, sizeBytes: 4096, generation: 2 },
    { baseOffset: 900, sizeBytes: 0, generation: 0 },
  ],
  compaction: { cleanOffset: 900, sparseBelow: 900, tombstonesUntilMs: 1 },
}

/** Returns a parser's result. Throws CORRUPT_LOG if it is undefined, so that the fuzzer counts the input as rejected. */
function accepted<T>(parsed: T | undefined): T {
  if (parsed === undefined) throw new TidemarkError('CORRUPT_LOG')
  return parsed
}

export const fileTargets: readonly Target[] = [
  {
    name: 'checkpoint',
    what: 'checkpoint.json of a partition (parseCheckpoint), with a round trip',
    seeds: () => [
      serializeCheckpoint(CHECKPOINT),
      text('{"version":1,"logStartOffset":0,"recoveryOffset":0,"activeSinceMs":0,"segments":[]}'),
      // A checkpoint in format version 1, which has no checksum.
      text('{"version":1,"logStartOffset":3,"recoveryOffset":900,"activeSinceMs":7,"segments":[[0,4096,2],[700,300],[900,0]]}'),
      ...OTHER_JSON,
    ],
    repair: repairJson,
    fresh: (chance) => serializeCheckpoint(lieAbout(CHECKPOINT, chance)),
    run(input) {
      const checkpoint = parseCheckpoint(input, 'checkpoint.json')
      const again = parseCheckpoint(serializeCheckpoint(checkpoint), 'checkpoint.json')
      must(isDeepStrictEqual(again, checkpoint), 'the same checkpoint')
    },
  },
  {
    name: 'leader-epochs',
    what: 'leader-epoch-checkpoint (LeaderEpochs.parse), with a round trip',
    seeds: () => [
      text('0', '2', '0 0', '5 100', ''),
      text('0', '0', ''),
      new LeaderEpochs([
        { epoch: 0, startOffset: 0 },
        { epoch: 5, startOffset: 100 },
      ]).serialize(),
    ],
    repair: repairEpochs,
    run(input) {
      const epochs = accepted(LeaderEpochs.parse(input))
      must(isDeepStrictEqual(LeaderEpochs.parse(epochs.serialize())?.entries, epochs.entries), 'the same epochs')
    },
  },
  {
    name: 'producer-snapshot',
    what: 'a producer snapshot (ProducerState.parse); an accepted snapshot can be serialized again',
    seeds: () => [producerSnapshot(), snapshotWithTransactions(), new ProducerState().serialize(0)],
    repair: repairSnapshot,
    run(input) {
      const state = accepted(ProducerState.parse(input))
      const again = ProducerState.parse(state.serialize(Number.MAX_SAFE_INTEGER))
      must(again !== undefined, 'what was taken can be written and taken again')
      must((state.transactions?.stableOffset(100) ?? 0) <= 100, 'the stable offset is not above the high watermark')
    },
  },
  {
    name: 'journal',
    what: 'a journal file (decodeRecords); every record that is returned has the bytes that its encoding has',
    seeds: () => [journalFile()],
    run(input) {
      for (const record of decodeRecords(input, SALT).records)
        must(input.includes(Buffer.concat([encodeHeader(SALT, record), ...record.data])), 'a record that was written')
    },
  },
  {
    name: 'offset-index',
    what: 'an offset index (OffsetIndex.parse); every lookup returns a position within the segment',
    seeds: () => [Buffer.from('0000000500000001000000060000006400000009000000c8', 'hex')],
    run(input) {
      const index = accepted(OffsetIndex.parse(input, 1000))
      for (const offset of [0, 5, 6, 2 ** 31 - 1]) must(index.lookup(offset) >= 0 && index.lookup(offset) <= 1000, 'a position in the log')
    },
  },
  {
    name: 'time-index',
    what: 'a time index (TimeIndex.parse); no lookup returns a negative offset',
    seeds: () => [Buffer.from('000000010203040500000007000000010203040600000009', 'hex')],
    run(input) {
      const index = accepted(TimeIndex.parse(input))
      for (const ms of [0, 0x0102030405, 2 ** 52]) must((index.lastBefore(ms)?.relativeOffset ?? 0) >= 0, 'an offset')
    },
  },
  {
    name: 'data-dir-identity',
    what: 'meta.properties.json and clean-shutdown of a data directory (readIdentity, takeCleanShutdown), with a round trip of the identity',
    seeds: () => [
      text('{"version":1,"clusterId":"","nodeId":1,"directoryId":"AAAAAAAAAAAAAAAAAAAAAA"}', ''),
      text('{"version":1,"clusterId":"AAAAAAAAAAAAAAAAAAAAAA","nodeId":7,"directoryId":"x"}', ''),
      text('{"version":1,"nodeEpoch":12}', ''),
      ...OTHER_JSON,
    ],
    weight: 0.3,
    async run(input) {
      const { nodeEpoch } = await takeCleanShutdown(await fileWith(`${DATA}/clean-shutdown`, input), DATA)
      must(Number.isSafeInteger(nodeEpoch), 'an epoch is a whole number')
      const files = await fileWith(IDENTITY, input)
      const identity = await readIdentity(files, DATA)
      must(identity !== undefined, 'a file that is there says something')
      await writeIdentity(files, DATA, identity)
      must(isDeepStrictEqual(await readIdentity(files, DATA), identity), 'the same identity')
    },
  },
  {
    name: 'partition-file',
    what: 'partition.json of a partition directory (readPartitionFile)',
    seeds: () => [text('{"version":1,"topic":"orders","partition":0,"topicId":"AAAAAAAAAAAAAAAAAAAAAA"}', ''), ...OTHER_JSON],
    weight: 0.3,
    async run(input) {
      await readPartitionFile(await fileWith(`${DATA}/partition.json`, input), DATA)
    },
  },
]
