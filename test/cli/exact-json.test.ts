/** The command line treats JSON values as text, so their numbers keep every digit. */
import { expect, it } from 'vitest'
import { load } from 'js-yaml'
import { useNode } from './node.ts'

const { cli, createTopic, json } = useNode()

const VALUE = '{"id":1541815603606036481,"2":99999999999999.99,"1":1.10}'

it('produce, consume and schedule preserve JSON numbers', async () => {
  await createTopic('amounts')
  expect(await cli(['produce', 'amounts'], `${VALUE}\n`)).toMatchObject({ code: 0 })
  const consume = ['consume', 'amounts', '--offset', 'start', '-n', '1']
  expect((await cli(consume)).stdout).toBe(`${VALUE}\n`)
  expect(JSON.parse((await cli([...consume, '--json'])).stdout)).toMatchObject({ value: VALUE })

  await cli(['schedule', 'create', 'yearly', '--cron', '0 3 1 1 *', '--to', 'amounts', '--value', '99999999999999.99'])
  expect(await json('schedule', 'list')).toMatchObject([{ value: '99999999999999.99' }])
  expect(load((await cli(['schedule', 'list', '-o', 'yaml'])).stdout)).toMatchObject([{ value: '99999999999999.99' }])
})
