/** `/queues/TOPIC/…`: leases and settles jobs. A receipt identifies one worker's lease on a job. */
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { Filter } from '../../../protocol/records/filter.ts'
import { CONCURRENCY_MAX, ORDERINGS, PER_KEY_MAX, parseLimits, policyOf } from '../../../protocol/jobs/queue-policy.ts'
import { validJobHeaders } from '../../../protocol/jobs/job-headers.ts'
import { publicIdOf } from '../../../protocol/jobs/job-options.ts'
import { RESULT_BYTES_MAX } from '../../../protocol/jobs/job-results.ts'
import { compactJson, memberSources } from '../../../protocol/json/json-source.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { type ReceivedJob, type ReceiveRequest, receiveJobs, reserveJobs, settleJobs, type Worker } from '../../queues/operations/jobs.ts'
import { workPermissions } from '../../queues/operations/queues.ts'
import { blockedJobsError, byWorkerAndPartition, type Receipt, receiptsOf } from '../../queues/operations/receipts.ts'
import type { Settlement, SettlementOutcome } from '../../queues/state/round.ts'
import { decodeInOrder } from './decoded-records.ts'
import { replyError, replyJson } from './exchange.ts'
import { durationOf, isObject, type JsonObject, withoutNulls } from './json.ts'
import { runLongRequest, throwIfRevoked } from './long-request.ts'
import { bodyOf, type ParsedBody, parseBody, SMALL_BODY_BYTES_MAX } from './json-body.ts'
import { decodeReceipts, encodeReceipt } from './receipts.ts'
import { contentOf } from '../../../protocol/json/record-input.ts'
import { replyRecords } from './record-output.ts'
import { type Content, type PendingText, recordText, type Text } from './record-text.ts'
import type { BodyExchange } from './request-body.ts'
import { count, DECODE, described, duration, type Fields, flag, json, list, object, RESULT, type Route, ref, text, WORK } from './route.ts'

/** JSON escapes can make a result six times as large. */
const ACK_BODY_BYTES_MAX = SMALL_BODY_BYTES_MAX + 6 * RESULT_BYTES_MAX

const RETRY_DELAY_DEFAULT = '10s'

/** Shorter than for other reads, because the leases are running. */
const SCHEMA_WAIT_MS = 5000

type SettlementKind = 'ack' | 'retry' | 'reject' | 'extend' | 'progress'

const RECEIVE_FIELDS = {
  group: text,
  max: { type: 'integer', minimum: 1, maximum: 1000, default: 1 },
  wait: described(duration, 'How long to wait if no job is available, such as 20s. Default: 0.'),
  lease: described(duration, 'The time until an unsettled job is redelivered. Default: 30s.'),
  attempts: described(count, 'The number of attempts before a job is dead-lettered. Default: 5.'),
  ordering: described(
    { type: 'string', enum: ORDERINGS },
    'key delivers the jobs of a key in order, and latest only the newest waiting one. Default: none.',
  ),
  filter: described({ oneOf: [text, { type: 'array', items: text }] }, 'The conditions that a record must match to become a job.'),
  limits: object(
    {
      concurrency: described({ type: 'integer', minimum: 1, maximum: CONCURRENCY_MAX }, 'The number of jobs that run at a time.'),
      perKey: described({ type: 'integer', minimum: 1, maximum: PER_KEY_MAX }, 'The number of jobs with one key that run at a time.'),
      rate: described(text, 'The number of job starts per period across all workers, such as `10/s`.'),
      ratePerKey: described(text, 'Like rate, for the jobs of each key.'),
    },
    [],
  ),
  fair: flag('Keys take turns. A limit per key implies it.'),
  start: described({ type: 'string', enum: ['earliest', 'latest'] }, 'Where a new group starts. Default: earliest.'),
  results: flag('The worker reports results, so the queue also stores the outcomes of failed jobs.'),
  decode: DECODE,
}

export const WORKER_ROUTES: readonly Route[] = [
  {
    method: 'POST',
    path: '/queues/{topic}/receive',
    operationId: 'receiveJobs',
    summary: 'Leases jobs. No other worker of the group receives them until their leases end.',
    permissions: WORK,
    request: json(object(RECEIVE_FIELDS, ['group'])),
    response: json(
      object(
        {
          jobs: list(ref('ReceivedJob')),
          warning: described(
            { type: 'string' },
            'Present if the workers of the group disagree on ordering, or if one may not read a dependency.',
          ),
        },
        ['jobs'],
      ),
    ),
    handle: receive,
  },
  settleRoute('ack', 'Acknowledges jobs, and stores the result of one.', RESULT),
  settleRoute('retry', 'Returns jobs to the queue, to be redelivered after a delay.', {
    after: described(duration, `The delay. Default: ${RETRY_DELAY_DEFAULT}.`),
    rateLimited: flag('Pauses the whole queue for the delay, even if the lease has ended, and uses no attempt.'),
    scope: described({ type: 'string', enum: ['queue', 'key'] }, "With rateLimited, key pauses only the job's key. Default: queue."),
    reason: text,
    stack: text,
  }),
  settleRoute('reject', 'Dead-letters jobs without further attempts.', { reason: text, stack: text }),
  settleRoute('extend', 'Extends the leases of jobs.', { lease: described(duration, 'The new duration, counted from now.') }, ['lease']),
  settleRoute('progress', 'Reports the progress of a job.', { progress: described({}, 'Any JSON value of at most 4 KiB.') }, ['progress']),
]

function settleRoute(kind: SettlementKind, summary: string, options: Fields, required: readonly string[] = []): Route {
  const fields = { receipt: text, receipts: list(text), ...options }
  return {
    method: 'POST',
    path: `/queues/{topic}/${kind}`,
    operationId: kind === 'progress' ? 'reportJobProgress' : `${kind}Jobs`,
    summary,
    permissions: WORK,
    request: json(object(fields, required)),
    response: json(object({ settled: count })),
    handle: settle(kind, Object.keys(fields)),
  }
}

async function receive(exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  const body = await bodyOf(exchange, RECEIVE_FIELDS)
  const { group, start = 'earliest' } = body
  if (typeof group !== 'string')
    throw invalidRequest('group is required, as in {"group": "mailers"}: it identifies the workers that share the jobs')
  const ordering = ORDERINGS.find((one) => one === (body.ordering ?? 'none'))
  if (ordering === undefined) throw invalidRequest(`ordering is ${JSON.stringify(body.ordering)}, expected none, key or latest`)
  const limits = parseLimits(
    { ...body, limits: isObject(body.limits) ? withoutNulls(body.limits) : body.limits },
    ordering,
    'INVALID_REQUEST',
  )
  if (start !== 'earliest' && start !== 'latest') throw invalidRequest(`start is ${JSON.stringify(start)}, expected earliest or latest`)
  for (const name of ['results', 'decode'])
    if (typeof (body[name] ?? false) !== 'boolean') throw invalidRequest(`${name} is ${JSON.stringify(body[name])}, expected true or false`)
  const wantsDecoding = body.decode === true
  const newWorkerId = (): string => `http-${broker.runtime.random.bytes(12).toString('hex')}`
  const leaseRequest: ReceiveRequest = {
    max: countOf(body, 'max') ?? 1,
    leaseMs: durationOf(body.lease ?? 0, 'lease'),
    attemptsMax: countOf(body, 'attempts') ?? 0,
    isOrdered: ordering !== 'none',
    policy: policyOf(Filter.from(body.filter as string | undefined).conditions, ordering, limits),
    fromEnd: start === 'latest',
    reportsResults: body.results === true,
    newWorkerId,
  }
  const waitMs = Math.min(durationOf(body.wait ?? 0, 'wait'), broker.config.limits.fetchMaxWaitMs)
  const worker = { topic, group, worker: newWorkerId() }
  await runLongRequest(broker, context, workPermissions(worker), async (caller) => {
    const jobs = await receiveJobs(caller, broker, worker, leaseRequest, waitMs)
    throwIfRevoked(caller.signal)
    const warning = jobs.find((job) => job.warning !== undefined)?.warning
    const warningField = warning === undefined ? '' : `,"warning":${JSON.stringify(warning)}`
    const lease = reserveJobs(broker, worker, jobs)
    const { clock } = broker.runtime
    const leasedAtMs = clock.monotonic()
    const records = jobs.map(({ record }) => record)
    const next = wantsDecoding ? decodeInOrder(broker, records, lease, { access: caller.access, waitMs: SCHEMA_WAIT_MS }) : undefined
    const format = (job: ReceivedJob): PendingText =>
      next?.((content) => textOf(worker, job, content, Math.ceil(clock.monotonic() - leasedAtMs))) ?? textOf(worker, job, job.record, 0)
    const list = { before: '{"jobs":[', items: jobs, textOf: format, after: `]${warningField}}\n` }
    await replyRecords(exchange, lease, list).finally(() => lease.resize(0))
  })
}

function textOf(worker: Worker, job: ReceivedJob, content: Content, decodingMs: number): Text {
  const { partition, attempt, record } = job
  const leaseMs = Math.max(0, job.leaseMs - decodingMs)
  const { offset, timestampMs: timestamp } = record
  const receipt = encodeReceipt({ ...worker, worker: job.worker, partition, offset, attempt })
  const { token, customId, after } = validJobHeaders(record.headers, worker.topic) ?? {}
  const id = token && publicIdOf({ topic: worker.topic, group: worker.group, partition, token, offset }, customId)
  return recordText({ receipt, partition, offset, timestamp, attempt, leaseMs, id, after: after?.length ? after : undefined }, content)
}

/** Returns the route handler that acknowledges, retries or rejects jobs, or extends their leases, depending on `kind`. */
function settle(kind: SettlementKind, known: readonly string[]) {
  return async (exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<void> => {
    const parsed = await parseBody(exchange, known, kind === 'ack' ? ACK_BODY_BYTES_MAX : SMALL_BODY_BYTES_MAX)
    const body = withoutNulls(parsed.json)
    const outcome = outcomeOf(kind, parsed)
    if (body.receipt !== undefined && body.receipts !== undefined) throw invalidRequest('send either receipt or receipts, not both')
    const receipts = decodeReceipts(body.receipts ?? [body.receipt], topic)
    if (receipts.size > 1 && 'result' in outcome && outcome.result)
      throw invalidRequest('a result belongs to one job: send one receipt with it')
    let cancelledCount = 0
    const late: string[] = []
    const failed: string[] = []
    const errors: TidemarkError[] = []
    let isIndeterminate = false
    await Promise.all(
      byWorkerAndPartition(receipts.keys()).map(async (batch) => {
        const [first] = batch as [Receipt]
        const textsOf = (some: readonly Receipt[]): string[] => some.map((receipt) => receipts.get(receipt) as string)
        const settlements = batch.map(({ offset, attempt }): Settlement => ({ offset, attempt, outcome }))
        try {
          const result = await settleJobs(context, broker, first, first.partition, settlements)
          late.push(...textsOf(receiptsOf(batch, result.lost)))
          cancelledCount += result.cancelled.length
          failed.push(...textsOf(receiptsOf(batch, result.blocked)))
          if (result.blocked.length > 0) errors.push(blockedJobsError())
          // If the node had to retry this request, an earlier attempt may have settled the jobs whose leases are now reported as lost. That
          // does not apply to `extend` and `progress`, which do not end a lease.
          isIndeterminate ||= result.isIndeterminate && result.lost.length > 0 && kind !== 'extend' && kind !== 'progress'
        } catch (error) {
          errors.push(TidemarkError.from(error))
          failed.push(...textsOf(batch))
        }
      }),
    )
    const settled = receipts.size - late.length - failed.length
    const error = errors.find((one) => one.outcome === 'indeterminate') ?? errors[0]
    if (error !== undefined) replyError(exchange, isIndeterminate ? withOutcome(error, 'indeterminate') : error, { settled, late, failed })
    else if (late.length === 0) replyJson(exchange, 200, { settled })
    else if (cancelledCount === late.length) replyError(exchange, new TidemarkError('JOB_CANCELLED'), { settled, late })
    else replyError(exchange, isIndeterminate ? indeterminateSettlement() : new TidemarkError('INVALID_RECORD_STATE'), { settled, late })
  }
}

function indeterminateSettlement(): TidemarkError {
  const message = 'the lease has ended: either it expired, or this request settled the job just before the leader failed'
  return new TidemarkError('INVALID_RECORD_STATE', message, { outcome: 'indeterminate' })
}

function outcomeOf(kind: SettlementKind, { json, source }: ParsedBody): SettlementOutcome {
  const body = withoutNulls(json)
  const { reason = '', stack = '' } = body
  if (typeof stack !== 'string') throw invalidRequest('stack must be a string')
  if (typeof reason !== 'string') throw invalidRequest(`reason is ${JSON.stringify(reason)}, expected a string`)
  switch (kind) {
    case 'ack':
      return { kind: 'done', result: contentOf(json, memberSources(source), 'result') }
    case 'progress': {
      const progress = memberSources(source).get('progress')
      if (progress === undefined) throw invalidRequest('progress is required, as in {"progress": 0.4}: it can be any JSON value')
      return { kind: 'progress', progress: compactJson(progress) }
    }
    case 'retry': {
      const { rateLimited = false, scope = 'queue' } = body
      if (typeof rateLimited !== 'boolean') throw invalidRequest(`rateLimited is ${JSON.stringify(rateLimited)}, expected true or false`)
      const delayMs = durationOf(body.after ?? RETRY_DELAY_DEFAULT, 'after')
      if (scope !== 'queue' && scope !== 'key') throw invalidRequest(`scope is ${JSON.stringify(scope)}, expected queue or key`)
      if (!rateLimited && body.scope !== undefined) throw invalidRequest('scope requires "rateLimited": true')
      if (!rateLimited) return { kind: 'retry', delayMs, reason, stack }
      return scope === 'key' ? { kind: 'return', keyPause: { durationMs: delayMs } } : { kind: 'return', pauseMs: delayMs }
    }
    case 'reject':
      return { kind: 'reject', reason, stack }
    case 'extend': {
      if (body.lease === undefined)
        throw invalidRequest('lease is required, as in {"lease": "5m"}: it is the new lease duration, counted from now')
      return { kind: 'extend', leaseMs: durationOf(body.lease, 'lease') }
    }
  }
}

function countOf(body: JsonObject, name: string): number | undefined {
  const count = body[name]
  if (count === undefined || (Number.isSafeInteger(count) && Number(count) > 0)) return count as number | undefined
  throw invalidRequest(`${name} is ${JSON.stringify(count)}, expected a whole number above 0`)
}
