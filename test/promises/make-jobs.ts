/**
 * Makes a fixture with job options from the current code: `node scripts/run.mjs test/promises/make-jobs.ts <directory>`.
 * `stored-jobs.test.ts` describes its contents.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { connect, RateLimited } from '../../client/index.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'
import { packFixture } from './pack-fixture.ts'

const [target] = process.argv.slice(2).map((path) => resolve(path))
if (target === undefined) throw new Error('give the directory of the fixture')

const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
const environment = { TIDEMARK_ARCHIVE_URL: pathToFileURL(join(work, 'archive')).href, TIDEMARK_QUEUES_STATE_PARTITIONS: '1' }
const node = new NodeProcess(await freePort(), join(work, 'node-1'), [], environment)
try {
  await node.start()
  await using tm = await connect(node.address)
  const configs = { 'jobs.dedupe.window.ms': '1d', 'jobs.overdue': 'drop', 'backlog.max.records': '100', 'backlog.groups': 'g' }
  for (const name of ['parts', 'jobs']) await tm.admin.createTopic(name, { partitions: 1, configs })
  const parts = tm.queue('parts', { group: 'g', results: 'string' })
  const jobs = tm.queue('jobs', { group: 'g', results: 'string' })
  const part = await parts.add('part')
  const first = await jobs.add('first', { dedupe: 'x' })
  const ids = {
    blocked: await jobs.add('blocked', { after: [part, first] }),
    overdue: await jobs.add('overdue', { after: [part], expires: '30s' }),
    duplicate: await jobs.add('duplicate', { dedupe: 'x' }),
    cancelled: await jobs.add('cancelled', { delay: '30s' }),
    delayed: await jobs.add('delayed', { delay: '30s' }),
    transactional: await tm.transaction((tx) => tx.add(jobs, 'transactional')),
  }
  await jobs.cancel(ids.cancelled)
  const stop = new AbortController()
  let calls = 0
  const worker = jobs.work(
    ({ value }) => {
      if (calls++ === 0) throw new RateLimited('10ms')
      return String(value)
    },
    { limits: { concurrency: 1 }, signal: stop.signal },
  )
  await Promise.all([jobs.result(ids.duplicate), jobs.result(ids.transactional)])
  stop.abort()
  await worker
  await tm.admin.archive.createPoint()
  await node.stop('SIGKILL')
  packFixture(work, target, ids, 'jobs')
} finally {
  await node.stop('SIGKILL')
  rmSync(work, { recursive: true, force: true })
}
