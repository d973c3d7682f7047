/** The drivers of the `tidemark` command. A single write starts one process, as in a shell loop. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { once } from 'node:events'
import { text } from 'node:stream/consumers'
import { finished } from 'node:stream/promises'
import { type Cell, DELAY_SECONDS, FILTER, type Interface, repeat, times, transactionTopics } from './cell.ts'

type Child = ChildProcessWithoutNullStreams

/** Runs a command, lets `use` communicate with it, and waits until it has succeeded. */
async function run({ program, port, meter }: Cell, args: readonly string[], use: (child: Child) => Promise<unknown>): Promise<void> {
  const env = { ...process.env, TIDEMARK_BOOTSTRAP: `127.0.0.1:${port}` }
  const child = spawn(process.execPath, [program, ...args], { env })
  meter.childPid = child.pid
  child.on('exit', () => (meter.childPid = undefined))
  const succeeded = Promise.all([once(child, 'close'), text(child.stderr)]).then(([[status], errors]) => {
    if (status !== 0 && !child.killed) throw new Error(`tidemark ${args.join(' ')} exited with status ${status}: ${errors}`)
  })
  await Promise.all([use(child), succeeded])
}

function runRepeatedly(cell: Cell, args: readonly string[], count = 1): Promise<void> {
  const input = times(count, () => cell.value.toString()).join('\n')
  const send = ({ stdin, stdout }: Child): Promise<unknown> => Promise.all([finished(stdin.end(input)), text(stdout)])
  return repeat(cell, () => run(cell, args, send).then(() => count))
}

async function produce(cell: Cell, ...flags: string[]): Promise<void> {
  const args = ['produce', cell.topic, '--quiet', ...flags]
  if (!cell.isBulk) return runRepeatedly(cell, args)
  // More than a pipe holds, so that the first write completes only when the command has started.
  const count = Math.ceil(1e6 / cell.value.length)
  const lines = Buffer.from(`${cell.value.toString()}\n`.repeat(count))
  await run(cell, args, async ({ stdin }) => {
    await repeat(cell, () => new Promise((resolve) => stdin.write(lines, () => resolve(count))))
    stdin.end()
  })
  cell.meter.confirm()
}

/** Counts the values that a command prints, and stops it when the cell is over. */
function countOutput(cell: Cell, args: readonly string[], bytesPerRecord: number): Promise<void> {
  const { meter } = cell
  return run(cell, args, async (child) => {
    let bytes = 0
    child.stdout.on('data', ({ length }: Buffer) => meter.add(Math.floor((bytes += length) / bytesPerRecord) - meter.count))
    await meter.ended()
    child.kill('SIGTERM')
  })
}

function consume(cell: Cell, ...flags: string[]): Promise<void> {
  return countOutput(cell, ['consume', cell.topic, '--offset', 'start', '--quiet', ...flags], cell.value.length + 1)
}

export const cli: Interface = {
  hasUnconfirmedAcks: true,
  onlyMode: { group: 'bulk', add: 'singly' },
  startsProcesses: (feature, mode) =>
    ['work', 'transaction'].includes(feature) || (mode === 'singly' && !['read', 'filter'].includes(feature)),
  drivers: {
    write: (cell) => produce(cell),
    read: (cell) => consume(cell),
    filter: (cell) => consume(cell, '--filter', FILTER),
    group: (cell) => consume(cell, '--group', cell.group),
    add: (cell) => runRepeatedly(cell, ['queue', 'add', cell.topic, '--group', cell.group, '--file', '-']),
    work: (cell) =>
      countOutput(cell, ['queue', 'work', cell.topic, '--group', cell.group, '-c', String(cell.lanes), '--', 'cat'], cell.value.length),
    delay: (cell) => produce(cell, '--delay', `${DELAY_SECONDS}s`),
    transaction: (cell) => runRepeatedly(cell, ['produce', cell.topic, '--atomic'], transactionTopics(cell).length),
  },
}
