/**
 * Runs a target on many inputs, and checks the errors, duration and allocations of each execution.
 *
 * The input of execution i is a function of (seed, target, i), so a single execution can be reproduced. The README describes how each
 * property is measured and what the measurement can miss.
 */
import v8 from 'node:v8'
import { streamOf } from '../support/random.ts'
import { mutated } from './mutate.ts'
import { isTypedError, type Target } from './target.ts'

/** Buffer memory that an execution may allocate in addition to twice the sum of its input size and the target's output limit. */
const BUFFER_SLACK_BYTES = 64 * 1024
/**
 * Heap memory that an execution may allocate: a fixed amount, plus an amount per byte, because decoded objects are larger than their
 * encoding.
 */
const HEAP_SLACK_BYTES = 512 * 1024
const HEAP_PER_BYTE = 256
/**
 * Time limit of an execution: a fixed amount, plus an amount per KiB of input. An input that exceeds a limit is repeated `REPEATS` times
 * and fails only if it always does, because a first run may include compilation or module loading, and the machine may be busy.
 */
const SLOW_MS = 100
const SLOW_MS_PER_KIB = 5
const REPEATS = 4
/** A repeat during which a garbage collection ran has no memory measurement, and does not count. This bounds the total. */
const REPEATS_MAX = 100
/** Timeout of each execution of a concurrent target. Such executions overlap, so the usual time and memory limits do not apply. */
const END_MS = 30_000

export interface TargetResult {
  readonly name: string
  executions: number
  /** Inputs accepted without an error. */
  accepted: number
  /** Inputs rejected with a typed error. */
  refused: number
  /** Executions whose memory was measured. */
  measured: number
  /** The largest allocation of one execution, in bytes. */
  buffersMaxBytes: number
  heapMaxBytes: number
  slowestMs: number
  elapsedMs: number
  readonly failures: Failure[]
  figures: Readonly<Record<string, string | number>>
}

export interface Failure {
  readonly target: string
  /** The number of the execution that failed. Undefined for an input that came from a file. */
  readonly at: number | undefined
  readonly problem: string
  readonly input: Buffer
}

export interface RunOptions {
  readonly executions: number
  readonly seed: number
  /** Runs only the execution with this number. */
  readonly at?: number | undefined
  /** Inputs of earlier findings. They are used as additional starting points for mutation. */
  readonly corpus: readonly Buffer[]
  /** Called before each execution. */
  readonly begins?: (at: number) => void
}

/** Number of executions after which the fuzzer yields to the event loop. */
const TURN_EVERY = 1024
/** A run stops after this many distinct failures. */
const FAILURES_MAX = 10

export async function fuzz(target: Target, { executions, seed, at, corpus, begins = () => {} }: RunOptions): Promise<TargetResult> {
  const result = emptyResult(target.name)
  await target.open?.()
  try {
    const seeds = [...(await target.seeds(seed)), ...corpus]
    const startMs = performance.now()
    if (at !== undefined) await execute(target, inputAt(target, seeds, seed, at), at, result)
    else if ((target.concurrency ?? 1) > 1) await runSideBySide(target, seeds, { executions, seed, begins }, result)
    else
      for (let i = 0; i < executions && result.failures.length < FAILURES_MAX; i++) {
        begins(i)
        const rest = execute(target, inputAt(target, seeds, seed, i), i, result)
        if (rest !== undefined) await rest
        // Yield regularly, or callbacks that libraries defer to the next turn would pile up.
        if (i % TURN_EVERY === 0) await new Promise(setImmediate)
      }
    result.elapsedMs = performance.now() - startMs
    result.figures = target.figures?.() ?? {}
  } finally {
    await target.close?.()
  }
  return result
}

/**
 * Returns the input of execution number `at`. The first executions use the seed inputs unchanged; later ones mutate them or generate new
 * inputs.
 */
export function inputAt(target: Target, seeds: readonly Buffer[], seed: number, at: number): Buffer {
  const whole = seeds[at]
  if (whole !== undefined) return whole
  const chance = streamOf(seed, `${target.name} ${at}`)
  if (target.fresh !== undefined && at % (target.repair === undefined ? 2 : 4) === 1) return target.fresh(chance)
  const input = mutated(chance, seeds)
  return target.repair === undefined || at % 2 === 0 ? input : target.repair(input)
}

async function runSideBySide(
  target: Target,
  seeds: readonly Buffer[],
  { executions, seed, begins }: Pick<RunOptions, 'executions' | 'seed'> & { readonly begins: (at: number) => void },
  result: TargetResult,
): Promise<void> {
  let next = 0
  const worker = async (): Promise<void> => {
    while (next < executions && result.failures.length < FAILURES_MAX) {
      const at = next++
      begins(at)
      result.executions++
      const input = inputAt(target, seeds, seed, at)
      if (!(await endsInTime(Promise.resolve(judge(target, input, at, result)))))
        fail(target, input, at, `has no end after ${END_MS} ms`, result)
    }
  }
  await Promise.all(Array.from({ length: target.concurrency ?? 1 }, worker))
}

/** Returns whether `work` finishes within `END_MS`. */
async function endsInTime(work: Promise<unknown>): Promise<boolean> {
  const timeout = Promise.withResolvers<false>()
  const timer = setTimeout(() => timeout.resolve(false), END_MS)
  try {
    return await Promise.race([work.then(() => true), timeout.promise])
  } finally {
    clearTimeout(timer)
  }
}

/** The time and memory that one execution used. */
interface Cost {
  readonly ms: number
  /** Growth of buffer memory, in bytes. Negative if a garbage collection ran during the execution, which invalidates the measurement. */
  readonly buffers: number
  readonly heap: number
}

function costNow(): Cost {
  // `getHeapStatistics` is cheaper than `process.memoryUsage()`, which makes a system call. External memory consists mostly of buffers.
  const { external_memory: buffers, used_heap_size: heap } = v8.getHeapStatistics()
  return { ms: performance.now(), buffers, heap }
}

function costSince(before: Cost): Cost {
  const ms = performance.now() - before.ms
  const after = costNow()
  return { ms, buffers: after.buffers - before.buffers, heap: after.heap - before.heap }
}

/** Returns the cost limits for an input. */
function allowedFor(target: Target, input: Buffer): Cost {
  const paid = input.length + (target.outputBytesMax ?? 0)
  return {
    ms: SLOW_MS + (SLOW_MS_PER_KIB * input.length) / 1024,
    buffers: 2 * paid + BUFFER_SLACK_BYTES,
    heap: (target.heapPerByte ?? HEAP_PER_BYTE) * paid + HEAP_SLACK_BYTES,
  }
}

function isWithin(cost: Cost, allowed: Cost): boolean {
  return cost.ms <= allowed.ms && cost.buffers <= allowed.buffers && cost.heap <= allowed.heap
}

/** Runs one input and checks its errors, time and memory. Returns a promise only if the execution is asynchronous or must be repeated. */
function execute(target: Target, input: Buffer, at: number | undefined, result: TargetResult): Promise<void> | undefined {
  result.executions++
  const before = costNow()
  const outcome = judge(target, input, at, result)
  if (outcome !== undefined) return outcome.then(() => weigh(target, input, at, costSince(before), result))
  return weigh(target, input, at, costSince(before), result)
}

/**
 * Checks the time and memory of an execution against the limits. An input that exceeds a limit is repeated, and its lowest cost is used.
 * The repeats measure the CPU time of all threads instead of elapsed time.
 */
function weigh(target: Target, input: Buffer, at: number | undefined, cost: Cost, result: TargetResult): Promise<void> | undefined {
  const allowed = allowedFor(target, input)
  if (!isWithin(cost, allowed)) return repeat(target, input, at, cost, result)
  noteCost(cost, result)
  return undefined
}

async function repeat(target: Target, input: Buffer, at: number | undefined, first: Cost, result: TargetResult): Promise<void> {
  const allowed = allowedFor(target, input)
  let least = first
  for (let count = 0, total = 0; count < REPEATS && total < REPEATS_MAX && !isWithin(least, allowed); total++) {
    const usedBefore = process.cpuUsage()
    const before = costNow()
    await ignored(target, input)
    const again = costSince(before)
    // Use CPU time, because a stalled machine inflates the elapsed time.
    const { user, system } = process.cpuUsage(usedBefore)
    const isMeasured = again.buffers >= 0 && again.heap >= 0
    if (isMeasured || least.ms > allowed.ms) count++
    least = {
      ms: Math.min(least.ms, (user + system) / 1000),
      buffers: isMeasured ? Math.min(least.buffers, again.buffers) : least.buffers,
      heap: isMeasured ? Math.min(least.heap, again.heap) : least.heap,
    }
  }
  noteCost(least, result)
  const tooMuch = (what: string, bytes: number, most: number): void =>
    fail(target, input, at, `allocates too much: ${bytes} bytes of ${what} for ${input.length} of input, allowed are ${most}`, result)
  if (least.buffers > allowed.buffers) tooMuch('buffers', least.buffers, allowed.buffers)
  if (least.heap > allowed.heap) tooMuch('heap', least.heap, allowed.heap)
  if (least.ms > allowed.ms) fail(target, input, at, `takes too long: ${least.ms.toFixed(0)} ms at best for ${input.length} bytes`, result)
}

function noteCost({ ms, buffers, heap }: Cost, result: TargetResult): void {
  if (ms > result.slowestMs) result.slowestMs = ms
  if (buffers < 0 || heap < 0) return
  result.measured++
  if (buffers > result.buffersMaxBytes) result.buffersMaxBytes = buffers
  if (heap > result.heapMaxBytes) result.heapMaxBytes = heap
}

/**
 * Runs an input and counts it as accepted, rejected or failed. Returns a promise only if the target is asynchronous, which most are not.
 */
function judge(target: Target, input: Buffer, at: number | undefined, result: TargetResult): Promise<void> | undefined {
  const failed = (error: unknown): void => note(target, input, at, error, result)
  try {
    const outcome = target.run(input)
    if (!(outcome instanceof Promise)) {
      result.accepted++
      return undefined
    }
    return outcome.then(() => {
      result.accepted++
    }, failed)
  } catch (error) {
    failed(error)
    return undefined
  }
}

function note(target: Target, input: Buffer, at: number | undefined, error: unknown, result: TargetResult): void {
  if ((target.isTyped ?? isTypedError)(error)) result.refused++
  else fail(target, input, at, error instanceof Error ? (error.stack ?? String(error)) : `threw ${String(error)}`, result)
}

function fail(target: Target, input: Buffer, at: number | undefined, problem: string, result: TargetResult): void {
  const isKnown = result.failures.some((failure) => failure.problem.split('\n')[0] === problem.split('\n')[0])
  if (!isKnown) result.failures.push({ target: target.name, at, problem, input: Buffer.from(input) })
}

/** Runs an input again without counting its outcome. */
async function ignored(target: Target, input: Buffer): Promise<void> {
  try {
    await target.run(input)
  } catch {
    // The first run has already recorded the error.
  }
}

function emptyResult(name: string): TargetResult {
  const counts = { executions: 0, accepted: 0, refused: 0, measured: 0, buffersMaxBytes: 0, heapMaxBytes: 0, slowestMs: 0, elapsedMs: 0 }
  return { name, ...counts, failures: [], figures: {} }
}

/** Runs unmodified inputs, such as those of the corpus. */
export async function replay(target: Target, inputs: readonly Buffer[]): Promise<TargetResult> {
  const result = emptyResult(target.name)
  await target.open?.()
  try {
    for (const input of inputs) await execute(target, input, undefined, result)
  } finally {
    await target.close?.()
  }
  return result
}
