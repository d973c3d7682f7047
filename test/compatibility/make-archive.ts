/**
 * Makes a fixture with the features of level 6 from the current code: `node scripts/run.mjs test/compatibility/make-archive.ts <directory>`.
 * `stored-archive.test.ts` describes its contents.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { connect } from '../../client/index.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'
import { packFixture } from './pack-fixture.ts'

const [target] = process.argv.slice(2).map((path) => resolve(path))
if (target === undefined) throw new Error('give the directory of the fixture')

const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
const node = new NodeProcess(await freePort(), join(work, 'node-1'), [], {
  TIDEMARK_ARCHIVE_URL: pathToFileURL(join(work, 'archive')).href,
  TIDEMARK_ARCHIVE_EVERY: '100ms',
  TIDEMARK_RETENTION_CHECK: '100ms',
  TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1',
  TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '1',
})
try {
  await node.start()
  await using tm = await connect(node.address)
  const { admin } = tm
  await admin.createTopic('orders', { partitions: 1, configs: { 'local.retention.ms': '0', 'file.delete.delay.ms': '0' } })
  await admin.createTopic('flags', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
  await tm.producer().send('flags', { key: 'a', value: 'on' })
  // One object for each record, so that the manifest has a page.
  for (let number = 0; number < 70; number++) {
    await tm.producer().send('orders', { value: `${number}` })
    while ((await admin.offsets('orders'))[0]?.sizeBytes !== 0) await sleep(20)
  }
  // Without this option, the aborted record would never be sent, and the committed one would be an ordinary write.
  const unbuffered = { bufferBytes: 1 }
  const aborting = tm.transaction(async (tx) => {
    await tx.send('orders', { value: 'aborted' })
    while ((await admin.transactions.list({ topic: 'orders' })).transactions.length === 0) await sleep(20)
    throw new Error('abort')
  }, unbuffered)
  await aborting.catch(() => {})
  await tm.transaction((tx) => tx.send('orders', { value: '70' }), unbuffered)
  await admin.deleteRecords('orders', 0, 2n)
  await admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset: 5n }] })
  await sleep(3000)
  await admin.archive.createPoint()
  await node.stop('SIGKILL')
  packFixture(work, target)
} finally {
  await node.stop('SIGKILL')
  rmSync(work, { recursive: true, force: true })
}
