/** Kills a partition leader and a worker at the start of a job, usually before the leader has reported on the job's advance lease. */
import { spawn } from 'node:child_process'
import { text } from 'node:stream/consumers'
import { expect, onTestFinished } from 'vitest'
import type { ConnectOptions, Tidemark } from '../../../client/index.ts'
import { startWorker, textQueue } from './job-support.ts'

/** The first jobs follow each other quickly, so that the leader requests advance leases. */
const PROGRAM = `
  import { writeSync } from 'node:fs'
  import { connect } from '${new URL('../../../client/index.ts', import.meta.url).href}'
  const { address, options, leaderPid } = JSON.parse(process.argv[1])
  const queue = (await connect(address, options)).queue('jobs', { group: 'g', results: 'string' })
  const handler = ({ id, attempt, value }) => {
    if (String(value) !== 'crash') return 'done'
    process.kill(leaderPid, 'SIGKILL')
    writeSync(1, JSON.stringify({ id, attempt }))
    process.kill(process.pid, 'SIGKILL')
  }
  queue.work(handler, { lease: '3s', concurrency: 4, onError() {} })
  for (let count = 0; count < 30; count++) await queue.result(await queue.add('warm-up'))
  await queue.add('crash')`

export interface CrashedJob {
  readonly id: string
  readonly attempt: number
}

export async function crashDuringJob(address: string, leaderPid: number, options: ConnectOptions = {}): Promise<CrashedJob> {
  expect(leaderPid).toBeGreaterThan(0)
  const settings = JSON.stringify({ address, options, leaderPid })
  const child = spawn(process.execPath, ['--input-type=module', '-e', PROGRAM, settings], { stdio: ['ignore', 'pipe', 'inherit'] })
  onTestFinished(() => void child.kill('SIGKILL'))
  return JSON.parse(await text(child.stdout)) as CrashedJob
}

/** Completes the job with a new worker, and returns the number of that attempt. */
export async function nextAttemptOf(tm: Tidemark, { id }: CrashedJob): Promise<number> {
  const queue = textQueue(tm, 'jobs')
  const worker = startWorker(queue, {}, ({ attempt }) => String(attempt))
  const result = await queue.result(id)
  await worker.stop()
  return Number(result)
}
