/** How `tidemark queue work` stops. */
import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, onTestFinished } from 'vitest'
import { PROGRAM } from '../support/program.ts'
import { useNode } from './node.ts'
import { finished, untilPrinted } from './support.ts'

const { cli, env, node } = useNode()
const directory = mkdtempSync(join(tmpdir(), 'tidemark-work-'))
afterAll(() => rmSync(directory, { recursive: true }))

async function queueOf(topic: string, count: number, partitions = 1) {
  const tm = await node().connect()
  await tm.admin.createTopic(topic, { partitions })
  await tm.producer().send(
    topic,
    Array.from({ length: count }, (_, at) => ({ value: `${at}\n`, partition: at % partitions })),
  )
  return tm
}

/** Starts a worker as the leader of a process group, as an interactive shell does. */
async function startWorker(topic: string, script: string): Promise<ChildProcess> {
  const args = [PROGRAM, 'queue', 'work', topic, '-g', 'g', '--', 'sh', '-c', script]
  const worker = spawn(process.execPath, args, { env: { PATH: process.env.PATH, ...env() }, cwd: directory, detached: true })
  onTestFinished(() => void worker.kill('SIGHUP'))
  await untilPrinted(worker, /started/)
  return worker
}

it('Ctrl-C to the process group lets the running command finish, and starts no other', async () => {
  await queueOf('graceful', 2)
  const worker = await startWorker('graceful', 'echo started; until [ -e go ]; do sleep 0.05; done; touch finished')
  const result = finished(worker)
  process.kill(-Number(worker.pid), 'SIGINT')
  await untilPrinted(worker, /waiting for 1 running command/)
  writeFileSync(join(directory, 'go'), '')
  expect(await result).toMatchObject({ code: 0, stdout: '' })
  expect(existsSync(join(directory, 'finished'))).toBe(true)
  const { stdout } = await cli(['queue', 'stats', 'graceful', '-g', 'g', '-o', 'json'])
  expect(JSON.parse(stdout)).toMatchObject([{ ready: 1, leased: 0, delayed: 0 }])
})

it.each([
  ['SIGTERM', 130],
  ['SIGHUP', 129],
] as const)('a forced stop by %s ends the command and its children, even if they ignore SIGTERM', async (signal, code) => {
  await queueOf(signal, 1)
  const worker = await startWorker(signal, 'trap "" TERM; sleep 300 & echo started; wait')
  // The worker's standard output closes only when the job command and its child process have also exited, so this waits for them too.
  const result = finished(worker)
  worker.kill(signal)
  const repeat = signal === 'SIGTERM' ? setInterval(() => worker.kill(signal), 300) : undefined
  expect(await result.finally(() => clearInterval(repeat))).toMatchObject({ code })
})

it.each([
  [2, 8],
  [21, 4],
])('-n %i with -c %i runs exactly that many jobs, and does not use up an attempt of any other job', async (count, concurrency) => {
  const topic = `limited-${count}`
  const tm = await queueOf(topic, 40, 3)
  const { code, stdout } = await cli(['queue', 'work', topic, '-g', 'g', '-n', `${count}`, '-c', `${concurrency}`, '--', 'cat'])
  expect({ code, count: stdout.trim().split('\n').length }).toEqual({ code: 0, count })
  const attempts: number[] = []
  for await (const job of tm.queue(topic, { group: 'g' }).receive({ max: 40 })) if (attempts.push(job.attempt) === 40 - count) break
  expect(new Set(attempts)).toEqual(new Set([1]))
})
