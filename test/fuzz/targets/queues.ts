/** Fuzz targets for the records of `__queue_state`. */
import { decodeJournal } from '../../../broker/queues/dead-letters/letter-queue.ts'
import { type ClaimRecord, ClaimTable, claimOf } from '../../../broker/queues/deduplication/claim-table.ts'
import { decodeRecord, encodeRecord } from '../../../broker/queues/state/queue-records.ts'
import { BLOCK_OFFSETS, QueueState } from '../../../broker/queues/state/queue-state.ts'
import { type IndexPage, PAGE_OFFSETS, positionIn, withEntries } from '../../../broker/queues/results/index-page.ts'
import { asBuffer } from '../../../protocol/bytes/buffers.ts'
import { QueueBlockValue, QueueRecordKey, QueueRecordState } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { JOB_HEADERS, parseJobHeaders, withJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { formatJobId, parseJobId } from '../../../protocol/jobs/job-ids.ts'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import { messageOf, sampleMessage, sampleMessages } from '../messages.ts'
import { halves, isSameRecord, joined } from '../records.ts'
import { must, type Target } from '../target.ts'

const QUEUE = { group: 'mailers', topicId: 'AAAAAAAAAAAAAAAAAAAAAA', partition: 1 }

type ValueGenerator = (chance: Chance) => Buffer

function sampleOf(name: string): ValueGenerator {
  return (chance) => sampleMessage(messageOf(`tidemark.v1.${name}`), chance)
}

/** Generates a block whose lists have matching lengths, which those of a random message rarely have. */
function validBlock(chance: Chance): Buffer {
  const offsets = [0, 1, 5, BLOCK_OFFSETS - 1].filter(() => chance() < 0.7)
  const each = <Value>(...values: Value[]): Value[] => offsets.map(() => pick(chance, values))
  const states = each(QueueRecordState.READY, QueueRecordState.LEASED, QueueRecordState.DEAD)
  const pendingAcks = [{ producerId: 7, epoch: 1, offsets: offsets.filter((_, at) => states[at] === QueueRecordState.LEASED) }]
  const value = {
    offsets,
    states,
    attempts: each(0, 1, 5),
    timesMs: each(0, 1_700_000_000_000.5),
    keys: each(0, 7, 2 ** 32 - 1),
    workers: ['a', 'b'],
    workerPlaces: each(0, 1, 2),
    attemptsMax: each(1, 5),
    leasesMs: each(0, 30_000),
    reasons: { 1: 'failed' },
    extras: pick(chance, [undefined, { excusedCounts: each(0, 2), flags: each(0, 1, 2, 4, 8), finished: [2], pendingAcks }]),
    latest: pick(chance, [
      undefined,
      { offsets, digests: each('x', 'y'), firstOffsets: each(0, 3), ranks: each(0, 9), redriveDistances: each(0, 2) },
    ]),
    options: pick(chance, [
      undefined,
      {
        offsets,
        tokens: each('', 'aAAAAAAAAAAAA', 'd000000001AAAAAAAAAAAA').join(),
        expiriesMs: each(0, 5, -5),
        blockedSinceMs: each(0, 9),
        firstAttempts: each(0, 1, 6),
        priorities: each(0, 7, 263),
      },
    ]),
    errors: pick(chance, [
      undefined,
      { offsets, attempts: each(1, 4), timesMs: each(0, 1_700_000_000_000), reasonIndexes: each(0, 1), reasons: ['503', 'timeout'] },
    ]),
    stacks: pick(chance, [
      [],
      [{ text: 'Error: \0\n    at run', offsets: offsets.filter((_, at) => states[at] === QueueRecordState.DEAD) }],
    ]),
  }
  return asBuffer(QueueBlockValue.encode(value).finish())
}

function validPage(chance: Chance): Buffer {
  const entries = [0, 1, 2, 9, PAGE_OFFSETS - 1].map((offset) => [offset, offset + pick(chance, [0, 0, 5000])] as const)
  return encodeRecord({ ...QUEUE, kind: 'result-page', page: 0, value: withEntries(undefined, entries) }).value as Buffer
}

function validClaims(chance: Chance): Buffer {
  const claims = Buffer.concat([1, 2, 3].map((offset) => claimOf(Buffer.from(pick(chance, ['a', 'b'])), offset, 5)))
  return encodeRecord({ ...QUEUE, kind: 'claims', table: 'dedupe', slot: 1, value: { partition: 0, leaderEpoch: 1, claimedMs: 5, claims } })
    .value as Buffer
}

function validWaiver(chance: Chance): Buffer {
  const [record] = new ClaimTable().waive(claimOf(Buffer.from(pick(chance, ['a', 'b'])), 1, 5), 1_700_000_000_000)
  return encodeRecord({ ...QUEUE, ...(record as ClaimRecord) }).value as Buffer
}

function validCause(chance: Chance): Buffer {
  const id = pick(chance, ['j~t~g~0~aAAAAAAAAAAAA~7', 'j~t~g~1~d000000001AAAAAAAAAAAA'])
  return encodeRecord({ ...QUEUE, kind: 'cause', offset: 3, value: { id, partition: 1, offset: 7, failedMs: 5 } }).value as Buffer
}

const KINDS: readonly (readonly [QueueRecordKey['subject'], ValueGenerator])[] = [
  [{ $case: 'whole', value: true }, sampleOf('QueueProgressValue')],
  [{ $case: 'block', value: 0 }, sampleOf('QueueBlockValue')],
  [{ $case: 'block', value: 3 }, validBlock],
  [{ $case: 'results', value: true }, sampleOf('QueueResultsValue')],
  [{ $case: 'outcomes', value: 2 }, sampleOf('QueueOutcomesValue')],
  [{ $case: 'resultPage', value: 0 }, sampleOf('QueueResultPageValue')],
  [{ $case: 'resultPage', value: 1 }, validPage],
  [{ $case: 'claims', value: 0 }, sampleOf('QueueClaimsValue')],
  [{ $case: 'claims', value: 1 }, validClaims],
  [{ $case: 'claims', value: 2 }, validWaiver],
  [{ $case: 'idClaims', value: 1 }, validClaims],
  [{ $case: 'announcedIds', value: 1 }, validClaims],
  [{ $case: 'keyHold', value: 7 }, sampleOf('QueueKeyHold')],
  [{ $case: 'cause', value: 0 }, sampleOf('QueueFailureCause')],
  [{ $case: 'cause', value: 3 }, validCause],
  [{ $case: 'holds', value: true }, sampleOf('QueueHoldsValue')],
  [{ $case: 'cancelledToken', value: 'd000000001AAAAAAAAAAAA' }, sampleOf('QueueCancellationValue')],
]

function sampleRecord(chance: Chance): Buffer {
  const [subject, valueOf] = pick(chance, KINDS)
  return joined(asBuffer(QueueRecordKey.encode({ ...QUEUE, subject }).finish()), valueOf(chance))
}

function checkPage(page: IndexPage): void {
  for (let at = 0; at < page.runs.length; at += 3) {
    const [index = 0, count = 0, position = 0] = page.runs.subarray(at, at + 3)
    must(index + count <= PAGE_OFFSETS, 'a run is within its page, because an update expands every run')
    must(positionIn(page, index) === page.base + position, 'a lookup finds the first job of every run')
  }
}

export const queueTargets: readonly Target[] = [
  {
    name: 'queue-record',
    what: 'progress, block and result records of __queue_state (decodeRecord, QueueState), with a round trip',
    seeds: (seed) => Array.from({ length: 100 }, (_, at) => sampleRecord(streamOf(seed, `queue record ${at}`))),
    fresh: sampleRecord,
    run(input) {
      const [key, value] = halves(input)
      const record = decodeRecord(key, value.length === 0 ? null : value)
      const again = encodeRecord(record)
      must(isSameRecord(decodeRecord(again.key, again.value), record), 'the same record')
      if (record.kind === 'result-page' && record.value !== null) checkPage(record.value)
      if (record.kind === 'block') must(!record.value?.some((job) => Number.isNaN(job?.timeMs)), 'jobs can be ordered by their deadlines')
      const state = new QueueState(QUEUE)
      state.apply(record)
      for (const offset of state.available(BLOCK_OFFSETS, 0)) must(state.job(offset)?.state === 'ready', 'an available job is ready')
      state.apply({ ...record, value: null })
      must(state.available(1, 0).length + state.due(Number.MAX_VALUE, 1).length === 0, 'a tombstone removes all jobs of its record')
      must(state.stackBytes + state.errorBytes + state.options.causes.bySource.size === 0, 'a tombstone removes all failure details')
    },
  },
  {
    name: 'job-headers',
    what: 'job ids and the option headers of a record (parseJobHeaders), with a round trip',
    seeds: () =>
      [
        'aAAAAAAAAAAAA~jobs\nupload-1\n1800000000000\nj~t~g.2fh~0~aAAAAAAAAAAAA~7,~1~d000000001AAAAAAAAAAAA\nrun',
        't000000001AAAAAAAAAAAA~jobs\nx',
      ].map((text) => Buffer.from(text)),
    weight: 0.2,
    run(input) {
      const lines = input.toString('latin1').split('\n')
      const headers = Object.values(JOB_HEADERS).flatMap((name, at) =>
        lines[at] ? [[name, Buffer.from(lines[at], 'latin1')] as const] : [],
      )
      const parsed = parseJobHeaders(headers, 'jobs')
      if (parsed?.token === undefined) return
      for (const id of parsed.after) must(formatJobId(parseJobId(id)) === id, 'a job has only one id')
      const again = parseJobHeaders(withJobHeaders(headers, 'jobs', parsed.token, parsed), 'jobs')
      must(again?.after.toSorted().join() === parsed.after.toSorted().join() && again.expiresMs === parsed.expiresMs, 'the same options')
    },
  },
  {
    name: 'redrive-journal',
    what: 'the redrive journal in the progress record of a dead-letter queue (decodeJournal)',
    seeds: (seed) => sampleMessages('tidemark.v1.RedriveJournal', seed, 60),
    weight: 0.2,
    run: decodeJournal,
  },
]
