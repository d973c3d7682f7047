/** The conversion of RabbitMQ's definitions, in particular of its policies. */
import { expect, it } from 'vitest'
import { EXCHANGE_RULES, QUEUE_RULES, UNSUPPORTED } from '../../broker/exchanges/arguments.ts'
import { convertDefinitions, REFUSED_ARGUMENTS, SUPPORTED_ARGUMENTS } from '../../cli/amqp/convert-definitions.ts'
import { readDefinitions } from '../../cli/amqp/definitions.ts'

const convert = (json: unknown) => convertDefinitions(readDefinitions(json, 'file', '/'))
const ttl = (ms: number, fields = {}) => ({ name: `p${ms}`, pattern: '^a\\-b', definition: { 'message-ttl': ms }, ...fields })

it('keeps exactly the arguments that a node accepts', () => {
  expect(new Set(SUPPORTED_ARGUMENTS.queue)).toEqual(new Set(QUEUE_RULES.keys().filter((name) => QUEUE_RULES.get(name) !== UNSUPPORTED)))
  expect(new Set(REFUSED_ARGUMENTS)).toEqual(new Set(QUEUE_RULES.keys().filter((name) => QUEUE_RULES.get(name) === UNSUPPORTED)))
  expect(new Set([...SUPPORTED_ARGUMENTS.exchange, 'alternate-exchange'])).toEqual(new Set(EXCHANGE_RULES.keys()))
})

it.each([
  ['a lower policy', [ttl(1)], 1],
  ['a lower argument', [ttl(9)], 5],
  [
    'no policy with a key for another queue type',
    [ttl(1), ttl(2, { priority: 1, definition: { 'message-ttl': 2, 'delivery-limit': 3 } })],
    1,
  ],
  ['the highest priority', [ttl(1), ttl(2, { priority: 1 })], 2],
  [
    'no policy for another type, name or virtual host',
    [ttl(1, { 'apply-to': 'quorum_queues' }), ttl(2, { pattern: 'c' }), ttl(3, { vhost: 'v' })],
    5,
  ],
])('takes the TTL from %s', (_, policies, expected) => {
  const { amqp } = convert({ policies, queues: [{ name: 'a-b', arguments: { 'x-message-ttl': 5 } }] })
  expect(amqp.queues?.[0]?.arguments?.['x-message-ttl']).toBe(expected)
})

it('reports tied and unsupported policies and unknown sections, without credentials', () => {
  const { omitted } = convert({
    queues: [{ name: 'a-b' }],
    policies: [ttl(1, { definition: { 'max-length-bytes': 1, overflow: 'reject-publish-dlx' } }), ttl(2)],
    parameters: [{ component: 'shovel', name: 's', value: { 'src-uri': 'amqp://a:secret@b' } }],
    future: [{}],
  })
  for (const text of ['same priority', 'max-length-bytes=1', 'reject-publish-dlx', 'shovel s', 'section future'])
    expect(omitted.join()).toContain(text)
  expect(omitted.join()).not.toContain('secret')
})

it('refuses a file that it would misread', () => {
  for (const pattern of ['\\Aa', '[[:alpha:]]']) expect(() => convert({ policies: [ttl(1, { pattern })] })).toThrow('cannot be evaluated')
  expect(() => convert([])).toThrow('not a definitions file')
  expect(() => convert({ queues: [{ name: 'a', vhost: 'v' }] })).toThrow('its virtual hosts are v')
  expect(() => readDefinitions({ queues: [{ name: 'a' }] }, 'file', undefined)).toThrow('pass --vhost')
})
