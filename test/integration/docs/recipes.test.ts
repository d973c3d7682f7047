/** Runs the programs of the outbox and window pages with real processes. */
import { describe, expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../client/index.ts'
import { startPostgres } from '../../support/postgres-server.ts'
import { recordsOf } from '../outbox/support.ts'
import { Tutorial } from './tutorial.ts'

async function follow(page: string, topics: readonly string[]) {
  const tutorial = await Tutorial.open('installation.md', `../streams/${page}`)
  await tutorial.start('dev')
  await tutorial.run('cluster health')
  const tm = await connect(tutorial.addresses)
  onTestFinished(() => tm.close())
  for (const name of topics) await tm.admin.createTopic(name, { partitions: 1 })
  return { tutorial, tm }
}

describe.skipIf(process.platform === 'win32')('the recipes', () => {
  it('publish from a database transaction', async ({ skip }) => {
    const server = (await startPostgres()) ?? skip()
    onTestFinished(server.close)
    const { tutorial, tm } = await follow('outbox.md', ['orders'])
    tutorial.replace('postgres://localhost/shop', server.url)
    tutorial.replace("'pg'", JSON.stringify(import.meta.resolve('pg')))
    tutorial.save('checkout.ts')
    const program = await tutorial.start('node checkout.ts')
    await expect.poll(() => recordsOf(tm, 'orders')).toEqual(['ada={"total":30}'])
    expect(await program.stop()).toMatchObject({ code: 0, stderr: '' })
  })

  it('aggregate and join', async () => {
    const { tutorial, tm } = await follow('windows.md', ['sales', 'payments', 'revenue', 'receipts'])
    const sale = (total: number, at: number) => ({ key: 'shop', value: JSON.stringify({ total, at }) })
    await tm.producer().send('sales', [sale(30, 1000), sale(12, 50_000), sale(1, 120_000)])
    await tm.producer().send('payments', { key: 'shop', value: '{"card":"visa","at":2000}' })
    tutorial.save('revenue.ts')
    const program = await tutorial.start('node revenue.ts')
    await expect.poll(() => recordsOf(tm, 'revenue')).toEqual(['shop={"start":0,"end":60000,"value":42}'])
    await expect.poll(() => recordsOf(tm, 'receipts')).toEqual(['shop=30 by visa'])
    expect(await program.stop()).toMatchObject({ code: 0, stderr: '' })
  })
})
