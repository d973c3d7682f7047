/**
 * Video jobs with progress, results and cancellation.
 *
 * A web server submits jobs as ordinary records. The receipt of a record identifies its job, so any process that has the receipt can follow
 * the job, fetch its result or cancel it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { json, Reject, TidemarkError, topic } from 'tidemark'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, named } = cluster

const Videos = topic(named('videos'), { value: json<{ file: string }>() })
await tm.admin.createTopic(Videos, { partitions: 1 })
const encoders = tm.queue(Videos, { group: named('encoders'), results: json<{ file: string; seconds: number }>() })

// The web server submits three uploads. A user deletes one of them right away.
const submit = (file: string) => tm.producer().send(Videos, { value: { file } })
const [holiday, blurry, notes] = [await submit('holiday.mov'), await submit('blurry.mov'), await submit('notes.txt')]
console.log('Submitted 3 videos')
// No worker has started yet, so `cancel` would warn that the group name may be mistyped.
if (await encoders.cancel(blurry, { onWarning: () => {} })) console.log('blurry.mov was cancelled before it started')

// The worker would normally be another process. What its handler returns is the job's result.
const stop = new AbortController()
const working = encoders.work(
  async (job, { signal }) => {
    const file = job.value?.file ?? ''
    if (!file.endsWith('.mov')) throw new Reject(`${file} is not a video`)
    for (const step of ['reading', 'encoding']) {
      job.progress(step)
      await sleep(1000, undefined, { signal }) // The signal aborts if the job is cancelled.
    }
    return { file: file.replace('.mov', '-720p.mp4'), seconds: 93 }
  },
  { concurrency: 2, signal: stop.signal },
)

// The web server follows the jobs. It does not matter whether a job has finished before its result is requested.
const video = await encoders.result(holiday, { onProgress: (step) => console.log('holiday.mov:', step) })
console.log(`holiday.mov is ready: ${video.file}, ${video.seconds} s`)
try {
  await encoders.result(notes)
} catch (error) {
  if (!(error instanceof TidemarkError) || error.code !== 'JOB_FAILED') throw error
  console.log(`notes.txt: ${error.message}`)
}

stop.abort()
await working
