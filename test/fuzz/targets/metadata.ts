/** Fuzz targets for the stored state and messages of controllers, and for the records of consumer groups and transactions. */
import { isDeepStrictEqual } from 'node:util'
import { decodeRecord, encodeRecord } from '../../../broker/groups/group-records.ts'
import { TopicPatterns } from '../../../broker/groups/topic-patterns.ts'
import * as producerRecords from '../../../broker/transactions/producer-records.ts'
import { subscriptionTo } from '../../../client/group/subscription.ts'
import { applyBatch } from '../../../controller/metadata/apply.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../../controller/metadata/image.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../../controller/metadata/snapshot.ts'
import { decodeEntry, decodeSnapshot, encodeEntry, messageFromWire, messageToWire } from '../../../controller/quorum/quorum-codec.ts'
import { isWellFormed } from '../../../controller/raft/well-formed.ts'
import { SnapshotFiles } from '../../../controller/quorum/snapshot-files.ts'
import { decodeState, encodeState, type Link, NEW_STATE } from '../../../controller/quorum/level-raft-store.ts'
import { crc32c } from '../../../protocol/records/crc32c.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { MetadataBatch, MetadataSnapshot } from '../../../protocol/gen/tidemark/v1/metadata.ts'
import { QuorumMessage, QuorumService } from '../../../protocol/gen/tidemark/v1/quorum.ts'
import { decodeRequest } from '../../../broker/transport/grpc/requests.ts'
import { InvariantViolation } from '../../../runtime/invariant.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { DATA, overwrite } from '../../log/support.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { messageOf, sampleMessage, sampleMessages } from '../messages.ts'
import { type Chance, pick } from '../../support/random.ts'
import { isProtobufError, isTypedError, must, type Target } from '../target.ts'
import { messageFrom } from './quorum.ts'
import { halves, joined } from '../records.ts'

/**
 * Whether an error is a valid reaction to fuzzed metadata. This includes an invariant violation: a node stops on records that contradict
 * its metadata image, because it would otherwise diverge from the other nodes.
 */
const stopsOrRefuses = (error: unknown): boolean => isTypedError(error) || error instanceof InvariantViolation || isProtobufError(error)

const sampleOf = (name: string, chance: Chance): Buffer => sampleMessage(messageOf(name), chance)

const sealed = (content: Buffer): Buffer => {
  const crc = Buffer.alloc(4)
  crc.writeUInt32BE(crc32c(content, 0))
  return Buffer.concat([crc, content])
}

const raftTargets: readonly Target[] = [
  {
    name: 'raft-entry',
    what: 'an entry of the metadata log (decodeEntry), with a round trip',
    seeds: (seed) => sampleMessages('tidemark.v1.QuorumEntry', seed, 150),
    fresh: (chance) => sampleOf('tidemark.v1.QuorumEntry', chance),
    run(input) {
      const entry = decodeEntry(input)
      must(isDeepStrictEqual(decodeEntry(encodeEntry(entry)), entry), 'the same entry')
    },
  },
  {
    name: 'raft-message',
    what: 'a message of another controller (decodeRequest, messageFromWire, isWellFormed)',
    seeds: (seed) => sampleMessages('tidemark.v1.QuorumMessage', seed, 150),
    // Mostly use the dedicated generator, because Raft messages with random fields are rarely well-formed.
    fresh: (chance) => (chance() < 0.8 ? messageFrom(chance) : sampleOf('tidemark.v1.QuorumMessage', chance)),
    run(input) {
      const wire = decodeRequest(QuorumService.send, input)
      const snapshot = wire.snapshot.length > 0 ? wire.snapshot : undefined
      const message = messageFromWire(wire, snapshot)
      if (!isWellFormed(message)) throw new TidemarkError('INVALID_REQUEST', 'dropped')
      const bytes = QuorumMessage.encode(fromPartial(QuorumMessage, messageToWire(message))).finish()
      must(isDeepStrictEqual(messageFromWire(QuorumMessage.decode(bytes), snapshot), message), 'the same message')
    },
  },
  {
    name: 'quorum-state',
    what: 'the persistent Raft state, after its checksum check (decodeState), with a round trip',
    seeds: () => [
      encodeState(NEW_STATE),
      encodeState({
        save: 7,
        hardState: { term: 3, vote: 2, commit: 12 },
        base: { index: 5, term: 1, crc: 77 },
        last: { index: 12, term: 3, crc: 2 ** 32 - 1 },
        snapshotIndex: 6,
      }),
      ...['null', '[]', '{}', '{"hardState":null}'].map((text) => Buffer.from(text)),
    ],
    fresh(chance) {
      const count = (): number => pick(chance, chance() < 0.95 ? [0, 1, 2, 7, 2 ** 32 - 1, Number.MAX_SAFE_INTEGER] : [-1, 0.5, 2 ** 53])
      const link = (): Link => ({ index: count(), term: count(), crc: count() })
      const hardState = { term: count(), vote: count(), commit: count() }
      return encodeState({ save: count(), hardState, base: link(), last: link(), snapshotIndex: count() })
    },
    weight: 0.5,
    run(input) {
      const state = decodeState(input)
      if (state === undefined) throw new TidemarkError('CORRUPT_LOG')
      must(isDeepStrictEqual(decodeState(encodeState(state)), state), 'the same state')
    },
  },
  {
    name: 'quorum-snapshot',
    what: 'a snapshot of the metadata as a file and as bytes (SnapshotFiles, decodeSnapshot)',
    seeds: (seed) => sampleMessages('tidemark.v1.QuorumSnapshot', seed, 60).map(sealed),
    repair: (input) => sealed(Buffer.from(input.subarray(4))),
    weight: 0.3,
    async run(input) {
      const files = new MemoryFiles()
      await files.makeDirectory(DATA)
      await overwrite(files, `${DATA}/7-1.snapshot`, input)
      const snapshot = await new SnapshotFiles(DATA, files).read(7)
      if (snapshot !== undefined) decodeSnapshot(snapshot.data)
    },
  },
]

/**
 * Converts the maps of a metadata image to plain `Map`s, because a deep comparison cannot see the private contents of the image's own map
 * class.
 */
function contentOf({ topics, topicNamesById, ...image }: MetadataImage): object {
  return { ...image, topics: new Map(topics), topicNamesById: new Map(topicNamesById) }
}

const metadataTargets: readonly Target[] = [
  {
    name: 'metadata-records',
    what: 'metadata batches applied to an empty image (MetadataBatch, applyBatch), with a round trip through a snapshot',
    seeds: (seed) => sampleMessages('tidemark.v1.MetadataBatch', seed, 200),
    fresh: (chance) => sampleOf('tidemark.v1.MetadataBatch', chance),
    isTyped: stopsOrRefuses,
    run(input) {
      const { image } = applyBatch(EMPTY_IMAGE, 0, MetadataBatch.decode(input))
      const snapshot = MetadataSnapshot.encode(imageToSnapshot(image)).finish()
      must(isDeepStrictEqual(contentOf(imageFromSnapshot(MetadataSnapshot.decode(snapshot))), contentOf(image)), 'the same image')
    },
  },
  {
    name: 'metadata-snapshot',
    what: 'a snapshot of the image (MetadataSnapshot, imageFromSnapshot)',
    seeds: (seed) => sampleMessages('tidemark.v1.MetadataSnapshot', seed, 100),
    fresh: (chance) => sampleOf('tidemark.v1.MetadataSnapshot', chance),
    isTyped: stopsOrRefuses,
    run: (input) => void imageFromSnapshot(MetadataSnapshot.decode(input)),
  },
]

const patterns = new TopicPatterns()

const GROUP_VALUES = ['GroupRecordValue', 'MemberRecordValue', 'OffsetRecordValue', 'PendingOffsetsValue']

const groupTargets: readonly Target[] = [
  {
    name: 'group-record',
    what: 'group, member, offset and pending offset records of __consumer_offsets (decodeRecord), with a round trip',
    seeds(seed) {
      const keys = sampleMessages('tidemark.v1.GroupRecordKey', seed, 60)
      return GROUP_VALUES.flatMap((name) =>
        sampleMessages(`tidemark.v1.${name}`, seed, 60).map((value, at) => joined(keys[at] as Buffer, value)),
      )
    },
    fresh: (chance) =>
      joined(sampleOf('tidemark.v1.GroupRecordKey', chance), sampleOf(`tidemark.v1.${pick(chance, GROUP_VALUES)}`, chance)),
    run(input) {
      const [key, value] = halves(input)
      const record = decodeRecord(key, value.length === 0 ? null : value)
      const again = encodeRecord(record)
      must(isDeepStrictEqual(decodeRecord(again.key, again.value), record), 'the same record')
    },
  },
  {
    name: 'subscription',
    what: 'regular expressions as topics: from JavaScript to RE2 (subscriptionTo), and matched against names (TopicPatterns)',
    seeds: () =>
      ['^orders-.*$', 'a|b', '(?i)x{3,5}', '[[:alpha:]]+', '(a+)+$', '\\p{Greek}', '^(?:orders|events)\\..+$'].map((one) =>
        Buffer.from(one),
      ),
    // Allow extra memory, because even a short regular expression can compile to a thousand instructions.
    outputBytesMax: 16 * 1024,
    weight: 0.05,
    run(input) {
      const source = input.toString('utf8')
      patterns.check(source)
      for (const name of ['orders', 'a'.repeat(249)]) patterns.matches(source, name)
      const expression = regularExpression(source)
      if (expression !== undefined) patterns.check(subscriptionTo(expression).pattern)
    },
  },
]

const PRODUCER_VALUE = 'tidemark.v1.TransactionalProducerValue'

/** States and causes are stored as text, which random strings would never match. */
const TRANSACTION_WORDS = { texts: ['empty', 'open', 'ending', 'ended', 'client', 'timeout', 'fenced'], bytes: [Buffer.alloc(16, 1)] }

const transactionTargets: readonly Target[] = [
  {
    name: 'transaction-record',
    what: 'records of __transaction_state (decodeRecord), with a round trip',
    seeds: (seed) => sampleMessages(PRODUCER_VALUE, seed, 100, TRANSACTION_WORDS),
    fresh: (chance) => sampleMessage(messageOf(PRODUCER_VALUE), chance, TRANSACTION_WORDS),
    weight: 0.5,
    run(input) {
      const record = producerRecords.decodeRecord(Buffer.from('id'), input)
      const again = producerRecords.encodeRecord(record)
      must(isDeepStrictEqual(producerRecords.decodeRecord(again.key, again.value), record), 'the same record')
    },
  },
]

function regularExpression(source: string): RegExp | undefined {
  try {
    return new RegExp(source)
  } catch {
    return undefined
  }
}

export const stateTargets: readonly Target[] = [...raftTargets, ...metadataTargets, ...groupTargets, ...transactionTargets]
