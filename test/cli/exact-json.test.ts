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

it('consume --json-values embeds objects and arrays with every digit, and loses no other value', async () => {
  await createTopic('mixed')
  const others = [{ value: '{"a":NaN}' }, { value: 'text' }, { value: 'null' }, { value: null }, { valueBase64: 'WyL/Il0=' }]
  const input = [{ value: VALUE }, { value: ' [\n 1.0 ]' }, ...others].map((record) => `${JSON.stringify({ partition: 0, ...record })}\n`)
  expect(await cli(['produce', 'mixed', '--json'], input.join(''))).toMatchObject({ code: 0 })
  const [object, array, ...rest] = (await cli(['consume', 'mixed', '-e', '--json-values'])).stdout.trimEnd().split('\n')
  expect(object).toContain(`"value":${VALUE}`)
  expect(array).toContain('"value":[1.0]')
  expect(rest.map((line): unknown => JSON.parse(line))).toMatchObject(others)
  expect((await cli(['consume', 'mixed', '-e', '--json-values', '-f', '%v'])).stderr).toContain('--json-values and --format cannot')
})
