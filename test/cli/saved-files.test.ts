/** Input files as editors and export tools save them. */
import { expect, it } from 'vitest'
import { useNode } from './node.ts'

const { cli, node } = useNode()

const CITY = '{"city":"Köln"}'
const LEGACY = Buffer.from(CITY, 'latin1')
const ARRAY = `[\r\n  ${CITY},\r\n  { "n": 9007199254740993 }\r\n]\r\n`
let count = 0

it.each([
  ['queue add TOPIC -g g -f -', `\ufeff${CITY}`, /byte order mark.*--encoding utf-8/, [`\ufeff${CITY}`]],
  ['queue add TOPIC -g g -f - --encoding utf-8', `\ufeff${CITY}`, /^$/, [CITY]],
  ['produce TOPIC - --encoding windows-1252', LEGACY, /^1 record/, [CITY]],
  ['produce TOPIC', LEGACY, /^error: .*not UTF-8 in line 1.*--encoding/, []],
  ['produce TOPIC -', LEGACY, /^warning: .*not UTF-8.*--encoding/, [LEGACY]],
  ['produce TOPIC', '[\n1\n]\n', /^error: .*indented JSON.*--array/, []],
  ['produce TOPIC --encoding bytes', '[\n1\n]\n', /^3 records/, ['[', '1', ']']],
  ['produce TOPIC', '{"topic":"a","partition":0,"offset":0,"value":"x"}\n', /^error: .*consume --json/, []],
  ['produce TOPIC --array', Buffer.from(`\ufeff${ARRAY}`, 'utf16le'), /^2 records/, [CITY, '{"n":9007199254740993}']],
  ['produce TOPIC --array', ARRAY.slice(0, -3), /not a JSON array/, []],
])('%s converts its input or names the problem (%#)', async (line, input, message, values) => {
  const [tm, topic] = [await node().connect(), `saved-${count++}`]
  await tm.admin.createTopic(topic, { partitions: 1 })
  expect((await cli(line.replace('TOPIC', topic).split(' '), input)).stderr).toMatch(message)
  const stored = await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }), ({ value }) => value)
  expect(stored).toEqual(values.map((value) => Buffer.from(value)))
})
