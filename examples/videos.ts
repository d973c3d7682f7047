/**
 * A video pipeline: one job splits an upload, one job per part encodes it, and a last job joins the results.
 *
 * A job's id is a string, so any process that has it can follow the job, fetch its result, cancel it, or add a job that depends on it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { json, Reject, TidemarkError, topic } from 'tidemark'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, named } = cluster

const Uploads = topic(named('uploads'), { value: json<{ file: string }>() })
const Parts = topic(named('parts'), { value: json<{ name: string; part: number }>() })
const Videos = topic(named('videos'), { value: json<{ name: string }>() })
for (const { name } of [Uploads, Parts, Videos]) await tm.admin.createTopic(name, { partitions: 1 })
const splitters = tm.queue(Uploads, { group: named('splitters'), results: json<{ joinId: string }>() })
const encoders = tm.queue(Parts, { group: named('encoders'), results: 'string' })
const joiners = tm.queue(Videos, { group: named('joiners'), results: json<{ file: string; parts: string[] }>() })

// The web server submits three uploads. A user deletes one of them right away.
const submit = (file: string) => splitters.add({ file }, { expires: '1h' })
const [holiday, blurry, notes] = [await submit('holiday.mov'), await submit('blurry.mov'), await submit('notes.txt')]
console.log('Submitted 3 videos')
// No worker has started yet, so the library would warn that the group name may be mistyped.
const quiet = { onWarning: () => {} }
if (await splitters.cancel(blurry, quiet)) console.log('blurry.mov was cancelled before it started')

// The workers would normally be other processes. What a handler returns is the job's result.
const stop = new AbortController()
const splitting = splitters.work(
  async ({ id, value }) => {
    if (!value?.file.endsWith('.mov')) throw new Reject(`${value?.file} is not a video`)
    const name = value.file.replace('.mov', '')
    // If this job is retried within the deduplication window, `dedupe` keeps the new jobs from running twice.
    const parts = await Promise.all([1, 2, 3].map((part) => encoders.add({ name, part }, { dedupe: `${id}/${part}` })))
    return { joinId: await joiners.add({ name }, { after: parts, dedupe: id }) }
  },
  { signal: stop.signal },
)
const joining = joiners.work(
  async (job, { signal }) => {
    const parts = await job.resultsOf(encoders) // In the order of `after`.
    job.progress('joining')
    await sleep(1000, undefined, { signal }) // The signal aborts if the job is cancelled.
    return { file: `${job.value?.name}.mp4`, parts }
  },
  { signal: stop.signal },
)

// The joining job is blocked, and uses no worker, until the encoders have finished.
const { joinId } = await splitters.result(holiday, quiet)
console.log(`holiday.mov: waiting for ${(await joiners.status(joinId)).waitingFor?.length} parts`)
const encoding = encoders.work(({ value }) => `${value?.name}-${value?.part}.mp4`, { concurrency: 3, signal: stop.signal })

// The web server follows the jobs. It does not matter whether a job has finished before its result is requested.
const video = await joiners.result(joinId, { ...quiet, onProgress: (step) => console.log('holiday.mov:', step) })
console.log(`${video.file} is ready: ${video.parts.join(' + ')}`)
try {
  await splitters.result(notes)
} catch (error) {
  if (!(error instanceof TidemarkError) || error.code !== 'JOB_FAILED') throw error
  console.log(`notes.txt: ${error.message}`)
}

stop.abort()
await Promise.all([splitting, encoding, joining])
