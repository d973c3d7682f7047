/**
 * `npm run fuzz`: runs every decoder on malformed input. See README.md.
 *
 *     npm run fuzz                                         a million executions over all targets
 *     npm run fuzz -- --decoders --each 10000000 --jobs 2  executions per decoder, in two processes
 *     npm run fuzz -- --whole --each 100000 --jobs 2       the same for whole nodes, clients and partitions
 *     npm run fuzz -- --target batch-read,varint --executions 1e6
 *     npm run fuzz -- --target batch-read --seed 7 --at 4711      reproduce one execution, with full stack traces
 *     npm run fuzz -- --target batch-read --input file            one input
 *     npm run fuzz -- --json counters.json
 */
import { writeFileSync } from 'node:fs'
import { Command } from 'commander'
import { noteFigures } from '../support/figures.ts'
import { countOf, knownOf } from '../../scripts/flags.ts'
import { type Counters, type Outcome, playInProcesses, type Share } from './jobs.ts'
import { printTable } from './report.ts'
import { runTarget } from './run-target.ts'
import type { Target } from './target.ts'
import { targets } from './targets.ts'

interface Flags {
  readonly target?: string
  readonly skip?: string
  readonly decoders?: boolean
  readonly whole?: boolean
  readonly executions: string
  readonly each?: string
  readonly seed: string
  readonly jobs: string
  readonly at?: string
  readonly input?: string
  readonly json?: string
  readonly quiet?: boolean
}

const flags = new Command('fuzz')
  .option('--target <names>', 'run only these targets (comma-separated)')
  .option('--skip <names>', 'skip these targets (comma-separated)')
  .option('--decoders', 'run only the targets for single decoders')
  .option('--whole', 'run only the targets for whole nodes, clients and partitions')
  .option('--executions <count>', 'total executions, divided among the targets by weight', '1000000')
  .option('--each <count>', 'executions per target')
  .option('--seed <number>', 'seed that determines all inputs', '1')
  .option('--jobs <count>', 'number of processes', '1')
  .option('--at <number>', 'run only the execution with this number')
  .option('--input <file>', 'run only the input in this file')
  .option('--json <file>', 'write the counters to this file')
  .option('--quiet', 'print only findings')
  .parse()
  .opts<Flags>()

const seed = countOf('seed', flags.seed)
const isOnce = flags.at !== undefined || flags.input !== undefined

function chosenTargets(): readonly Target[] {
  const names = (text: string | undefined): string[] => text?.split(',').filter((name) => name !== '') ?? []
  const [only, not] = [names(flags.target), names(flags.skip)]
  knownOf(
    'target',
    [...only, ...not],
    targets.map(({ name }) => name),
  )
  return targets.filter(
    ({ name, isWhole = false }) =>
      (only.length === 0 || only.includes(name)) && !not.includes(name) && !(isWhole ? flags.decoders : flags.whole),
  )
}

/** Divides the executions by weight, rounding up, with at least 200 per target. */
function sharesOf(chosen: readonly Target[]): Share[] {
  const each = flags.each === undefined ? undefined : countOf('each', flags.each, 1)
  if (each !== undefined) return chosen.map((target) => ({ target, executions: each }))
  const wanted = countOf('executions', flags.executions, 1)
  const total = chosen.reduce((sum, { weight = 1 }) => sum + weight, 0)
  return chosen.map((target) => ({ target, executions: Math.max(200, Math.ceil((wanted * (target.weight ?? 1)) / total)) }))
}

async function runInThisProcess(shares: readonly Share[], ended: (outcome: Outcome) => void): Promise<void> {
  const at = flags.at === undefined ? undefined : countOf('at', flags.at)
  for (const share of shares) ended(await runTarget(share, seed, { at, input: flags.input }))
}

const startMs = performance.now()
const shares = sharesOf(chosenTargets())
const jobs = countOf('jobs', flags.jobs)
/**
 * Whether this is a default run over all targets, as in CI, whose results are recorded as one suite. Other runs record each target
 * separately, so that the results of several runs can be added up.
 */
const isSlice = [flags.each, flags.target, flags.skip, flags.decoders, flags.whole].every((flag) => flag === undefined)
const secondsOf = (ms: number): number => Math.round(ms / 1000)
const outcomes: Outcome[] = []

function ended(outcome: Outcome): void {
  const { name, executions, accepted: taken, refused, elapsedMs, failures } = outcome
  outcomes.push(outcome)
  if (isSlice || isOnce) return
  const figures = { executions, taken, refused, found: failures.length, seconds: secondsOf(elapsedMs) }
  const suite = targets.find((target) => target.name === name)?.isWhole ? 'fuzz-whole' : 'fuzz'
  noteFigures(`${suite}-${name}`, figures)
  if (jobs > 1) console.log(`${name}: ${executions} executions in ${figures.seconds} s, ${figures.found} found`)
}

let isWhole = true
if (jobs > 1 && !isOnce) isWhole = await playInProcesses(shares, jobs, seed, ended)
else await runInThisProcess(shares, ended)

const sum = (count: (outcome: Outcome) => number): number => outcomes.reduce((total, outcome) => total + count(outcome), 0)
const executions = sum((outcome) => outcome.executions)
const found = sum(({ failures }) => failures.length)
const seconds = secondsOf(performance.now() - startMs)
const place = ({ name }: Outcome): number => shares.findIndex(({ target }) => target.name === name)
outcomes.sort((a, b) => place(a) - place(b))
if (flags.quiet !== true) {
  printTable(outcomes)
  console.log(`fuzz: ${executions} executions of ${outcomes.length} targets with seed ${seed} in ${seconds} s, ${found} found`)
}
if (isSlice && !isOnce) noteFigures('fuzzing', { executions, targets: outcomes.length, found, seconds })
if (flags.json !== undefined) {
  const counters: Counters = { seed, executions, found, targets: outcomes }
  writeFileSync(flags.json, `${JSON.stringify(counters, undefined, 2)}\n`)
}
// Exit explicitly, because pending operations of a client under test would keep the process alive.
process.exit(isWhole && found === 0 ? 0 : 1)
