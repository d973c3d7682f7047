/** Relays and nodes are killed and frozen while an application writes to PostgreSQL. `OUTBOX_FAULTS` sets the number of faults. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { startPgBouncer, startPostgres } from '../../support/postgres-server.ts'
import { times } from '../jobs/job-support.ts'
import { startSecuredProcesses } from '../secured-processes.ts'
import { authority } from '../tls-support.ts'
import { openApplication, recordsOf } from './support.ts'

const FAULTS = Number(process.env['OUTBOX_FAULTS'] ?? 16)

/** A freeze of this length ends the session of a relay. */
const FREEZE_MS = 1500

it('publishes each row once, and the rows of a key in order', { timeout: 120_000 + 3000 * FAULTS }, async ({ skip, annotate }) => {
  const server = (await startPostgres()) ?? skip()
  onTestFinished(server.close)
  const bouncer = (await startPgBouncer(server.url, [])) ?? skip()
  onTestFinished(bouncer.close)
  const { tm, nodes } = await startSecuredProcesses({ TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '3' })
  await tm.admin.rules.add([{ topic: '*' }, { group: '*' }].map((resource) => ({ user: 'app', operation: 'all', ...resource })))
  const settings = {
    addresses: nodes.map(({ address }) => address),
    ca: authority.cert,
    token: await tm.admin.users.createToken('app', 'a'),
  }
  await tm.admin.createTopic('orders', { partitions: 3 })
  const exits: unknown[] = []
  const startRelay = async (at: number): Promise<ChildProcess> => {
    const text = JSON.stringify({ ...settings, url: at % 2 === 0 ? server.url : bouncer.url })
    const child = fork(join(import.meta.dirname, 'relay-process.ts'), [text], { execArgv: ['--no-warnings'] })
    child.on('exit', (code) => code !== null && exits.push(code))
    onTestFinished(() => void child.kill('SIGKILL'))
    await once(child, 'message')
    return child
  }
  const app = openApplication(bouncer.url)
  onTestFinished(app.close)
  const counts = times(4, () => 0)
  const writing = new AbortController()
  const writers = counts.map(async (_, key) => {
    for (; !writing.signal.aborted; await setTimeout(20)) {
      await app.transaction((client) => app.outbox.send(client, 'orders', { key: `${key}`, value: `${counts[key]}` }))
      counts[key]!++
    }
  })

  let faults = 0
  const hitRelay = async (at: number): Promise<void> => {
    for (let child = await startRelay(at); faults++ < FAULTS; await setTimeout(Math.random() * 1000))
      if (Math.random() < 0.4) {
        child.kill('SIGKILL')
        child = await startRelay(at)
      } else {
        child.kill('SIGSTOP')
        await setTimeout(Math.random() * 2 * FREEZE_MS)
        child.kill('SIGCONT')
      }
  }
  const hitNodes = async (): Promise<void> => {
    for (let round = 0; faults++ < FAULTS; round++) {
      await setTimeout(3000)
      const node = nodes[round % nodes.length]!
      if (round % 2 === 0) {
        await node.stop('SIGKILL')
        await node.start()
      } else {
        node.signal('SIGSTOP')
        await setTimeout(FREEZE_MS)
        node.signal('SIGCONT')
      }
    }
  }
  await Promise.all([hitRelay(0), hitRelay(1), hitNodes()])
  const { waiting } = await app.outbox.status()
  writing.abort()
  await Promise.all(writers)
  await expect.poll(() => app.outbox.status(), { timeout: 60_000 }).toEqual({ waiting: 0, lagMs: 0, refused: 0 })
  const byKey = async () => Object.values(Object.groupBy(await recordsOf(tm, 'orders'), (record) => record[0]!))
  await expect.poll(byKey, { timeout: 60_000 }).toEqual(counts.map((count, key) => times(count, (at) => `${key}=${at}`)))
  expect(exits).toEqual([])
  await annotate(`${FAULTS} faults, ${counts.reduce((a, b) => a + b)} rows, of which ${waiting} waited at the last fault`)
})
