import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { expect, it } from 'vitest'
import { sqliteOutbox } from '../../client/index.ts'
import { useNode } from './node.ts'
import { finished, startCli } from './support.ts'

const { cli, env, json, node } = useNode()

it('outbox relay publishes a table, and refused, retry, drop and status resolve what it has set aside', async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-outbox-'))
  const database = ['--database', join(directory.path, 'my shop.db')]
  using db = new DatabaseSync(database[1]!, { timeout: 5000 })
  const [outbox, tm] = [sqliteOutbox(db), await node().connect()]
  await tm.admin.createTopic('orders', { partitions: 1, configs: { 'max.message.bytes': '1000' } })
  for (const [key, length] of Object.entries({ a: 2000, b: 3000, c: 1 })) outbox.send(db, 'orders', { key, value: 'x'.repeat(length) })
  const relay = startCli(['outbox', 'relay', ...database], { env: env() })
  const ended = finished(relay)
  await expect.poll(() => outbox.status()).toMatchObject({ waiting: 0, refused: 2 })
  expect(await json('outbox', 'refused', ...database)).toMatchObject([
    { id: '1', key: 'a', error: expect.stringMatching(/^RECORD_TOO_LARGE/) },
    { id: '2', key: 'b' },
  ])
  expect(await cli(['outbox', 'drop', '2', '3', ...database])).toMatchObject({ code: 4, stderr: expect.stringContaining('no refused row') })
  await tm.admin.alterConfigs('orders', { set: { 'max.message.bytes': '10000' } })
  expect(await json('outbox', 'retry', '--all', ...database)).toEqual({ rows: 1 })
  await expect.poll(() => json('outbox', 'status', ...database)).toEqual({ waiting: 0, lagMs: 0, refused: 0 })
  relay.kill('SIGINT')
  expect(await ended).toMatchObject({ code: 0, stderr: expect.stringContaining('row 1 for orders is set aside') })
  expect(await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ key }) => String(key))).toEqual(['c', 'a'])
})

it('does not repeat a --database that it cannot use, because it may have a password', async () => {
  const { code, stderr } = await cli(['outbox', 'status', '--database', 'mysql://shop:secret@db/shop'])
  expect(code).toBe(2)
  expect(stderr).toContain('neither a postgres:// URL nor an existing file')
  expect(stderr).not.toContain('secret')
})
