/** Runs one seed of the workflows workload, and compares the outcome with the interpreter's. */
import { isDeepStrictEqual } from 'node:util'
import { pick, streamOf } from '../../../support/random.ts'
import { SimCluster } from '../../cluster.ts'
import '../../job-modules.ts'
import { reasonOf } from '../../trace.ts'
import { CALM_CONFIG, type PipelineResult, resultOf } from '../run.ts'
import { Verdict } from '../verdict.ts'
import { RECORDS } from './code.ts'
import { MODES, WorkflowsDriver, type WorkflowsPlan } from './driver.ts'
import { Effects, interpret, type Program, programOf } from './programs.ts'

function planOf(seed: number): WorkflowsPlan {
  const chance = streamOf(seed, 'plan')
  const mode = MODES[seed % MODES.length] as WorkflowsPlan['mode']
  const count = mode === 'node crashes' ? 2 : mode === 'worker crashes' ? 4 : 12
  return {
    mode,
    nodeCount: mode === 'faults' ? 3 : pick(chance, [1, 1, 3]),
    concurrency: pick(chance, [1, 2, 8]),
    changesCode: chance() < 0.5,
    programs: Array.from({ length: count }, (_, at) => programOf(chance, `p${at}`)),
  }
}

export async function runWorkflows(seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  const plan = planOf(seed)
  const config = { ...CALM_CONFIG, compactionCheckMs: 1000 }
  const cluster = new SimCluster({ seed, config, nodeCount: plan.nodeCount, ...(print !== undefined && { print }) })
  const verdict = new Verdict()
  const driver = new WorkflowsDriver(cluster, plan, verdict)
  await driver.run().catch((error) => verdict.fail('run-failed', reasonOf(error)))
  await cluster.run(judge(driver, plan, verdict, print), 300_000).catch((error) => verdict.fail('run-failed', reasonOf(error)))
  return resultOf(cluster, verdict, [JSON.stringify({ ...plan, programs: undefined })], 'workflows')
}

async function judge(driver: WorkflowsDriver, plan: WorkflowsPlan, verdict: Verdict, print?: (line: string) => void): Promise<void> {
  const { seen, flow, jobs, app } = driver
  const consumer = () => app.tm.consumer(RECORDS, { start: 'earliest', end: 'now' })
  const records = await driver.persist(() => Array.fromAsync(consumer(), ({ value }) => String(value)))
  const runs = await driver.persist(() => Array.fromAsync(flow.list()))
  const inputs: string[] = []
  for (const { id } of runs) {
    const status = await driver.persist(() => flow.status(id))
    inputs.push(status.input.name)
    print?.(JSON.stringify([status, await flow.history(id)], undefined, 1))
    await checkOutput(driver, id, verdict)
  }
  const actual = { steps: [...seen.calls.keys()], records, jobs: [...jobs].flatMap(([value, offsets]) => Array.from(offsets, () => value)) }
  if (new Set(inputs).size < inputs.length) verdict.fail('child-twice', inputs.join())
  for (const [step, number] of seen.durable) if (seen.calls.get(step) !== number) verdict.fail('recorded-step-ran', step)
  for (const program of plan.programs) {
    const effects = new Effects()
    const expected = interpret(program, effects)
    const { state, result, reason, waitingFor } = await driver.persist(() => flow.status(program.name))
    verdict.compare('runs', () => {
      if ((result ?? state) !== expected || (state === 'failed' && reason !== 'as planned'))
        verdict.fail('wrong-result', `${program.name} is ${result ?? state}, not ${expected}: ${reason} ${JSON.stringify(waitingFor)}`)
      compareEffects(program, effects, actual, verdict)
      for (const [name, groups] of effects.undos) compareUndos(driver, name, groups, expected === 'cancelled', verdict)
      return 'exact'
    })
  }
}

/** A cancelled run has done a part of its program. */
function compareEffects(
  { name, end }: Program,
  effects: Effects,
  actual: Record<'steps' | 'records' | 'jobs', string[]>,
  verdict: Verdict,
) {
  for (const kind of ['steps', 'records', 'jobs'] as const) {
    const own = actual[kind].filter((text) => new RegExp(`^${name}\\D`).test(text))
    const missing = end === 'cancel' ? [] : effects[kind].filter((text) => !own.includes(text))
    const extra = kind === 'steps' ? [] : own.filter((text, at) => !effects[kind].includes(text) || own.indexOf(text) < at)
    if (missing.length > 0) verdict.fail(`${kind}-missing`, missing.join())
    if (extra.length > 0) verdict.fail(`${kind}-twice`, extra.join())
    verdict.count(`${kind} compared`, own.length)
  }
}

function compareUndos({ seen }: WorkflowsDriver, name: string, groups: readonly string[][], isPartial: boolean, verdict: Verdict): void {
  const undone = [...(seen.undone.get(name) ?? [])]
  const expected = groups.flat().filter((step) => !isPartial || seen.durable.has(step))
  const ranks = undone.map((step) => groups.findIndex((group) => group.includes(step)))
  if (!isDeepStrictEqual(undone.toSorted(), expected.toSorted()) || ranks.some((rank, at) => rank > (ranks[at - 1] ?? rank)))
    verdict.fail('wrong-undo', `${name} has undone ${undone.join()}, expected ${expected.toReversed().join()}`)
  verdict.count('undos compared', undone.length)
}

/** A reader that obeys the retry markers has one chunk of each step: the number of its recorded call. */
async function checkOutput({ flow, seen }: WorkflowsDriver, id: string, verdict: Verdict): Promise<void> {
  const chunks = new Map<string | undefined, unknown[]>()
  if (verdict.violations.length > 0) return
  for await (const item of flow.output(id))
    if (item.type === 'retry') chunks.delete(item.step)
    else if (item.type === 'chunk') chunks.getOrInsert(item.step, []).push(item.value)
  for (const [step = '', values] of chunks)
    if (!isDeepStrictEqual(values, [seen.durable.get(step) ?? values[0]]))
      verdict.fail('wrong-output', `${step} has written ${values.join()}`)
}
