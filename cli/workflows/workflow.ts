/** `tidemark workflow …`: starts, signals, inspects, cancels and retries runs. Their values are JSON. */
import { type Command, Option } from 'commander'
import type { RunState, RunStep, RunWait, Tidemark } from '../../client/index.ts'
import { parseJson } from '../../client/plain-json.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/text/printable.ts'
import { decodeText } from '../../protocol/text/text-files.ts'
import { isoOf } from '../../protocol/text/times.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import { RUN_STATES, VALUE_BYTES_MAX } from '../../protocol/workflows/runs.ts'
import { unservedText } from '../../protocol/workflows/views.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { asUsage, durationOf, wholeNumber } from '../terminal/arguments.ts'
import { refuse } from '../terminal/exit-codes.ts'
import { readInput } from '../terminal/file-input.ts'
import { FROM_OPTION, printOutput } from '../terminal/job-output.ts'
import { jsonText, note, printOne, printRows, type Row, write } from '../terminal/output.ts'

interface Flags extends GlobalOptions {
  readonly id?: string
  readonly file?: string
  readonly dedupe?: string
  readonly start?: string
  readonly state?: readonly RunState[]
  readonly num: string
  readonly wait?: string
  readonly from?: string
}

type Flow = ReturnType<Tidemark['workflow']>
type Action = (flow: Flow, args: readonly [string, ...string[]], flags: Flags) => Promise<void>

const FILE_OPTION = ['-f, --file <path>', 'read the JSON from this file (- is standard input)'] as const

/** A table shows this many characters of a value. */
const CELL_LENGTH_MAX = 60

export function addWorkflow(program: Command): void {
  const workflow = program.command('workflow').description('start, signal, inspect, cancel and retry the runs of workflows')
  const add = (usage: string, description: string, action: Action): Command => {
    const command = workflow.command(usage).description(description)
    return command.action(() => {
      const [flags, [name = '', ...args]] = [command.optsWithGlobals<Flags>(), command.args]
      return withClient(flags, (tm) =>
        action(
          asUsage(() => tm.workflow(name)),
          args as [string],
          flags,
        ),
      )
    })
  }
  workflow
    .command('list [workflow]')
    .description('list the workflows, or the runs of one, newest first')
    .addOption(new Option('--state <state...>', 'only runs in these states').choices(RUN_STATES))
    .option('-n, --num <count>', 'the maximum number of runs', '100')
    .action((name: string | undefined, _flags: object, command: Command) => {
      const flags = command.optsWithGlobals<Flags>()
      return withClient(flags, (tm) =>
        name === undefined
          ? listWorkflows(tm, flags)
          : listRuns(
              asUsage(() => tm.workflow(name)),
              flags,
            ),
      )
    })
  add('start <workflow> [input]', 'start a run with a JSON input, and print its id', start)
    .option('--id <text>', 'the id of the run; starting it again changes nothing')
    .option(...FILE_OPTION)
  add('signal <workflow> <id> <event> [value]', 'send an event with a JSON value to a run', signal)
    .option('--dedupe <text>', 'the run drops a later event with the same text')
    .option('--start <input>', 'start the run with this JSON input, unless it exists')
    .option(...FILE_OPTION)
  add('status <workflow> <id>', 'show the state of a run, with what it waits for or its outcome', status)
  add('history <workflow> <id>', 'list the steps of a run, with their attempts, results and errors', history)
  add('result <workflow> <id>', 'wait for a run to finish, and print its result', result).option(
    '--wait <duration>',
    'how long to wait; default: no limit',
  )
  add('output <workflow> <id>', 'print what a run writes, until it has finished', (flow, [id], { from, output }) =>
    printOutput(flow.output(id, { from }), output),
  ).option(...FROM_OPTION)
  add('cancel <workflow> <id>', 'cancel a run and undo its steps; exits with status 4 if it has finished', async (flow, [id]) => {
    if (await flow.cancel(id)) note('the run is cancelled; a worker undoes its completed steps')
    else refuse(`the run cannot be cancelled, because it has finished (state: ${(await flow.status(id)).state})`)
  })
  add(
    'retry <workflow> <id>',
    'resume a failed run at its failed step, or end a backoff; exits with status 4 otherwise',
    async (flow, [id]) => {
      if (await flow.retry(id)) note('the run continues')
      else refuse(`the run has neither failed nor a backoff (state: ${(await flow.status(id)).state})`)
    },
  )
}

async function listWorkflows({ admin }: Tidemark, { output, state }: Flags): Promise<void> {
  if (state !== undefined) throw new TidemarkError('USAGE', '--state selects runs, so it needs the name of a workflow before it')
  const workflows = await admin.workflows.list()
  await printRows(
    workflows.map((one) => (output === 'table' ? { name: one.name, ...one.runs, unresolved: one.unresolved } : { ...one })),
    output,
  )
  for (const { name, unservedVersions } of workflows)
    if (unservedVersions.length > 0) note(`warning: workflow ${name} has waiting runs, but ${unservedText(unservedVersions)}`)
}

async function listRuns(flow: Flow, { output, state, num }: Flags): Promise<void> {
  const max = wholeNumber(num, '--num')
  const rows: Row[] = []
  let count = 0
  for await (const run of flow.list({ state })) {
    if (++count > max) break
    const details = run.reason || run.warning || [...run.runningSteps, ...run.waitingFor.map(waitText)].join(', ')
    const { id, state: own, version } = run
    if (output === 'jsonl') await printOne({ ...run }, output)
    else
      rows.push(output === 'table' ? { id, state: own, version, started: isoOf(run.startedAt), details: shortened(details) } : { ...run })
  }
  await printRows(rows, output)
  if (count > max) note('there are more runs: raise --num')
}

const start: Action = async (flow, [input], { id: given, file, output }) => {
  const id = await flow.start(await valueOf(input, file, 'the input'), { id: given })
  await (output === 'table' ? write(`${printable(id)}\n`) : printOne({ id }, output))
}

const signal: Action = async (flow, [id, event = '', value], { dedupe, start: input, file }) => {
  const first = input === undefined ? undefined : { input: await valueOf(input, undefined, '--start') }
  await flow.signal(id, event, await valueOf(value, file, 'the value'), { dedupe, start: first })
  note(`event ${event} sent`)
}

const status: Action = async (flow, [id], { output }) => {
  const run = await flow.status(id)
  if (run.warning !== undefined) note(`warning: ${run.warning}`)
  if (output !== 'table') return printOne({ ...run }, output)
  const { state, version, step, reason, parent, stack } = run
  const fields = {
    ...{ state: run.undoing ? `${state}, undoing` : run.undone ? `${state}, undone` : state, version },
    ...{ started: isoOf(run.startedAt), changed: isoOf(run.changedAt), parent: parent && `${parent.workflow} ${parent.id}` },
    ...{ runningSteps: run.runningSteps.join(', '), waitingFor: run.waitingFor.map(waitText).join(', ') },
    ...{ pendingEvents: run.pendingEvents.join(', '), input: textOf(run.input), result: textOf(run.result), step, reason },
  }
  await printOne(Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined && value !== '')), output)
  if (stack !== undefined) await write(`\n${printable(stack, '\n')}\n`)
}

const history: Action = async (flow, [id], { output }) => {
  const steps = await flow.history(id)
  await printRows(output === 'table' ? steps.map(stepRow) : steps.map((step) => ({ ...step })), output)
}

function stepRow({ name, kind, state, attempts, startedAt, duration, result: value, errors, wait }: RunStep): Row {
  const details = state === 'waiting' && wait !== undefined ? waitText(wait) : (textOf(value) ?? errors.at(-1)?.reason ?? '')
  const took = duration === undefined ? undefined : formatDuration(duration)
  return { name, kind, state, attempts, started: isoOf(startedAt), duration: took, details: shortened(details) }
}

const result: Action = async (flow, [id], { wait }) => {
  const value = await flow.result(id, { timeout: wait === undefined ? undefined : durationOf(wait, '--wait') })
  if (value !== undefined) await write(`${jsonText(value)}\n`)
}

function waitText({ name, kind, until, event, job, child }: RunWait): string {
  const subject = event !== undefined ? `event ${event}` : job !== undefined ? `job ${job}` : child && `run ${child.workflow} ${child.id}`
  return `${subject ?? `${kind} ${name}`}${until === undefined ? '' : ` until ${isoOf(until)}`}`
}

function textOf(value: unknown): string | undefined {
  return value === undefined ? undefined : jsonText(value)
}

function shortened(text: string): string {
  return text.length > CELL_LENGTH_MAX ? `${text.slice(0, CELL_LENGTH_MAX)}…` : text
}

async function valueOf(text: string | undefined, file: string | undefined, name: string): Promise<unknown> {
  if (file === undefined)
    return text === undefined ? undefined : asUsage(() => parseJson(text), `${name} is not JSON (a text needs double quotes): `)
  if (text !== undefined) throw new TidemarkError('USAGE', `give ${name} either as an argument or with --file`)
  const bytes = await readInput(file, `--file ${file}`, 8 * VALUE_BYTES_MAX)
  if (bytes === undefined) throw new TidemarkError('RESULT_TOO_LARGE', `--file ${file} exceeds the limit of 1 MiB per value`)
  return asUsage(() => parseJson(decodeText(bytes, file)), `--file ${file} is not JSON: `)
}
