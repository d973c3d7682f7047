/**
 * Makes a fixture with the features of level 7 from the current code: `node scripts/run.mjs test/compatibility/make-restored.ts <directory>`.
 * `stored-restored.test.ts` describes its contents.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { connect } from '../../client/index.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'
import { packFixture } from './pack-fixture.ts'

const [target] = process.argv.slice(2).map((path) => resolve(path))
if (target === undefined) throw new Error('give the directory of the fixture')

const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
const environment = { TIDEMARK_ARCHIVE_URL: pathToFileURL(join(work, 'archive')).href, TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1' }
const node = new NodeProcess(await freePort(), join(work, 'node-1'), [], environment)
try {
  await node.start()
  await using tm = await connect(node.address)
  const { admin } = tm
  const until = Date.now()
  for (const [topic, policy] of Object.entries({ orders: 'delete', flags: 'compact', removed: 'delete' })) {
    const send = (value: string, timestamp: number) => tm.producer().send(topic, { key: value, value, timestamp })
    await admin.createTopic(topic, { partitions: 1, configs: { 'cleanup.policy': policy } })
    await send('before', until - 1)
    await send('cut', until)
    await admin.groups.resetOffsets('billing', { offsets: [{ topic, partition: 0, offset: 0n }] })
    await admin.deleteTopic(topic)
    await admin.archive.restoreTopic(topic, { until })
    await send('after', Date.now())
  }
  await admin.deleteTopic('removed')
  await admin.archive.createPoint()
  await node.stop('SIGKILL')
  packFixture(work, target)
} finally {
  await node.stop('SIGKILL')
  rmSync(work, { recursive: true, force: true })
}
