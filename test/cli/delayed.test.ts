import { expect, it } from 'vitest'
import { useNode } from './node.ts'

const { cli, json, node } = useNode()

it('counts, lists and cancels delayed records', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('mail')
  await tm.producer().send('mail', [
    { key: 'b', value: Buffer.from([0xff]), deliverAt: Date.now() + 7_200_000 },
    { key: 'a', value: 'first', delay: '1h' },
    { key: 'a', value: 'last', delay: '3h' },
  ])
  const [table, lines, dryRun, unconfirmed, unselected] = await Promise.all([
    cli(['delayed', 'list', 'mail', '-n', '1']),
    cli(['delayed', 'list', 'mail', '--key', 'b', '-o', 'jsonl']),
    cli(['delayed', 'cancel', 'mail', '--key', 'a', '--dry-run']),
    cli(['delayed', 'cancel', 'mail', '--all']),
    cli(['delayed', 'cancel', 'mail', '--yes']),
  ])
  expect(table.stdout).toMatch(/^id +due +partition +key +value\n\S+ +\S+Z +- +a +first\n$/)
  const id = /--after (\S+)/.exec(table.stderr)?.[1] ?? ''
  expect(JSON.parse(lines.stdout)).toMatchObject({ key: 'b', valueBase64: '/w==' })
  expect(dryRun).toMatchObject({ code: 0, stderr: '2 delayed records would be cancelled (--dry-run)\n' })
  expect(unconfirmed).toMatchObject({ code: 2, stderr: expect.stringMatching(/Cancel 3 delayed records of mail.*--yes/) })
  expect(unselected).toMatchObject({ code: 2, stderr: expect.stringContaining('exactly one of --id') })
  expect(await cli(['delayed', 'cancel', 'mail', '--id', id, '--id', '1-0-0', '--yes'])).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/^1 delayed record cancelled\n1 id not found/),
  })
  expect(await json('delayed', 'count')).toEqual([{ topic: 'mail', waiting: 2, due: 0 }])
})
