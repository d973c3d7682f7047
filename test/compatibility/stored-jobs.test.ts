/**
 * A node and its archive in format 6, with job options. `first`, `duplicate` and `transactional` have completed. `blocked` and `overdue` wait
 * for a job of another queue, and `delayed` and `cancelled` were not due yet.
 */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { startWorker, textQueue } from '../integration/jobs/job-support.ts'
import { client, foldersWith, start, unpack } from './stored-nodes.ts'

type Ids = Record<'blocked' | 'overdue' | 'duplicate' | 'cancelled' | 'delayed' | 'transactional', string>

describe.each(foldersWith('jobs'))('stored in %s', (folder) => {
  it.each(['data directory', 'archive'])('continues the jobs from the %s', async (source) => {
    const stored = await unpack<Ids>(folder, 'jobs')
    const ids = stored.contents
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    const node = await start(stored, source === 'archive' ? 2 : 1, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
    const tm = await client(`127.0.0.1:${node.port}`)
    if (source === 'archive') await tm.admin.archive.restoreCluster()
    const [parts, jobs] = [textQueue(tm, 'parts'), textQueue(tm, 'jobs')]
    expect(await tm.admin.backlog('parts')).toMatchObject([{ records: 1, limit: 100 }])
    expect(await jobs.result(ids.duplicate)).toBe('first')
    expect(await jobs.result(ids.transactional)).toBe('transactional')

    const worker = startWorker(jobs, {}, async (job) => [...(await job.resultsOf(parts)), ...(await job.resultsOf(jobs))].join())
    await jobs.result(ids.delayed)
    expect(await jobs.result(await jobs.add('again', { dedupe: 'x' }))).toBe('first')
    expect(worker.started).toEqual(['delayed'])

    startWorker(parts)
    expect(await jobs.result(ids.blocked)).toBe('PART,first')
    await expect(jobs.result(ids.overdue)).rejects.toThrow('overdue')
    expect(await jobs.status(ids.cancelled)).toMatchObject({ state: 'cancelled' })
    expect(worker.started).toEqual(['delayed', 'blocked'])
    expect(await tm.admin.queues.describe({ topic: 'jobs', group: 'g' })).toMatchObject([{ duplicates: 2, overdue: 1 }])
  })
})

it.each(foldersWith('cancelled'))('finds a job by its id that %s has cancelled by its offset', async (folder) => {
  const stored = await unpack<string>(folder, 'cancelled')
  const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
  const node = await start(stored, 1, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
  const jobs = textQueue(await client(`127.0.0.1:${node.port}`), 'jobs')
  const worker = startWorker(jobs)
  await jobs.result(await jobs.add('next'))
  expect(await jobs.status(stored.contents)).toMatchObject({ state: 'cancelled' })
  expect(worker.started).toEqual(['next'])
})
