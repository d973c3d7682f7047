import { expect, it } from 'vitest'
import { Bucket, contentOf, produce } from '../integration/archive/archive-support.ts'
import { type Deployment, OPEN_NODE } from '../integration/topologies.ts'
import { finished, NO_CONTEXTS, runCli, startCli, untilPrinted } from './support.ts'

const envOf = ({ entry }: Deployment) => ({ env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: entry.address } })
const archive = (cluster: Deployment, ...args: string[]) => runCli(['archive', ...args], envOf(cluster))
const failure = (code: number, text: string) => ({ code, stderr: expect.stringContaining(text) })

it('`tidemark archive` waits through an outage, restores a topic and a cluster, and finds a missing object', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options())
  await cluster.createTopic('orders', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
  const resume = bucket.stop()
  const records = [0, 1, 2].map((at) => ({ key: `${at}`, value: 'x', timestamp: Date.now() - (at < 2 ? 7_200_000 : 0) }))
  await produce(cluster.tm, 'orders', records)
  const waiting = startCli(['archive', 'status', '--wait'], envOf(cluster))
  const waited = finished(waiting)
  await untilPrinted(waiting, /warning: .*the test has stopped the store/)
  resume()
  expect(await waited).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/metadata +written[^]*orders +1 +0-2 +none +\d+B +- +up to date/),
  })

  const point = await archive(cluster, 'point', '-o', 'json')
  const { takenAt } = JSON.parse(point.stdout)
  expect(point).toMatchObject(failure(0, `restore --everything --until ${takenAt}`))
  await produce(cluster.tm, 'orders', [{ key: 'later', value: 'x' }])
  expect((await archive(cluster, 'status', '--wait')).stdout).toMatch(/restore ?point +2\S+Z, up to date/i)

  const empty = await OPEN_NODE.deploy(bucket.options())
  expect(await archive(empty, 'restore', '--everything', '--until', '-1h')).toMatchObject(failure(3, 'the restore points are from'))
  const everything = await archive(empty, 'restore', '--everything', '--until', takenAt)
  expect(everything.stderr).toContain(`is restored and readable, as of ${takenAt}`)
  expect(everything).toMatchObject({ ...failure(0, 'tidemark schedule resume <name>'), stdout: expect.stringMatching(/orders +1 +0-2/) })
  expect(await contentOf(empty.tm, 'orders')).toHaveLength(3)
  const { offset } = await empty.tm.producer().send('orders', { key: 'new', value: 'x' })
  expect(everything.stderr).toContain(`new records start at offset ${offset} or above`)
  expect((await runCli(['offsets', 'orders', '-o', 'json'], envOf(empty))).stdout).toMatch(/"records": ?4\b/)

  const { topicId } = await cluster.tm.admin.describeTopic('orders')
  const restored = await archive(cluster, 'restore', 'orders', '--as', 'old', '--until', '-1h', '--topic-id', topicId, '-o', 'json')
  expect(restored).toMatchObject(failure(0, 'topic old is restored and readable'))
  expect(JSON.parse(restored.stdout)).toMatchObject({ name: 'old', partitions: [{ startOffset: 0, endOffset: 2 }] })

  for (const key of await bucket.keys(topicId)) if (!key.includes('manifest')) await bucket.change(key, () => undefined)
  const [listed, verified] = await Promise.all([archive(cluster, 'list'), archive(cluster, 'verify', 'orders')])
  expect(listed.stdout).toMatch(new RegExp(`orders +${topicId} +1 +no`))
  expect(verified).toMatchObject({ code: 1, stdout: expect.stringMatching(/orders +0 +0-\d .*is missing/) })
})

it('`tidemark archive` explains that the archive is off, and rejects invalid arguments', async () => {
  const [off, on] = await Promise.all([OPEN_NODE.deploy(), OPEN_NODE.deploy(new Bucket().options())])
  const id = `-V${'a'.repeat(20)}`
  const results = [
    archive(off, 'status'),
    archive(on, 'list', '--cluster', id),
    archive(on, 'restore', '--everything', '--as', 'x'),
    archive(on, 'restore', 'orders', '--reuse-offsets'),
  ]
  expect(await Promise.all(results)).toMatchObject([
    failure(0, 'the archive is off'),
    failure(3, `has no cluster "${id}"`),
    failure(2, '--as applies to a single topic'),
    failure(2, '--reuse-offsets applies to --everything'),
  ])
})
