/** The precedence of arguments, policies and operator policies in RabbitMQ 4.2. */
import { expect, it } from 'vitest'
import { convertDefinitions } from '../../cli/amqp/convert-definitions.ts'
import { readDefinitions } from '../../cli/amqp/definitions.ts'

const [DROP, REJECT] = ['drop-head', 'reject-publish']

it.each([
  // Queue type, key, argument, policy, operator policy, result.
  ['quorum', 'overflow', DROP, REJECT, undefined, REJECT],
  ['quorum', 'overflow', DROP, DROP, REJECT, REJECT],
  ['quorum', 'overflow', REJECT, REJECT, DROP, DROP],
  ['classic', 'overflow', DROP, REJECT, REJECT, DROP],
  ['classic', 'overflow', undefined, DROP, REJECT, REJECT],
  ['quorum', 'dead-letter-exchange', 'own', 'other', undefined, 'own'],
  ['quorum', 'dead-letter-strategy', 'at-least-once', 'at-most-once', undefined, 'at-least-once'],
  ['quorum', 'max-length', 5, 3, 4, 3],
  ['classic', 'expires', 5, 7, 6, 5],
  ['quorum', 'delivery-limit', -1, 9, -1, 9],
  ['quorum', 'delivery-limit', undefined, -1, undefined, -1],
])('%s queue, %s: argument %s, policy %s and operator policy %s give %s', (type, key, argument, policy, operator, expected) => {
  const layer = (value: unknown) => (value === undefined ? [] : [{ name: 'p', pattern: '', definition: { [key]: value } }])
  const queues = [{ name: 'q', arguments: { 'x-queue-type': type, ...(argument !== undefined && { [`x-${key}`]: argument }) } }]
  const parameters = layer(operator).map(({ name, ...value }) => ({ component: 'operator_policy', name, value }))
  const { amqp } = convertDefinitions(readDefinitions({ queues, policies: layer(policy), parameters }, 'file', '/'))
  expect(amqp.queues?.[0]?.arguments?.[`x-${key}`]).toBe(expected)
})
