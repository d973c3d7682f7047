/** Controller requests and responses survive a round trip through the wire format. */
import { describe, expect, it } from 'vitest'
import { decodeRequest, decodeResponse, encodeRequest, encodeResponse, methodOf } from '../../../controller/requests/request-codec.ts'
import type { ControllerCall } from '../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { ClusterService } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { ControllerService } from '../../../protocol/gen/tidemark/v1/controller.ts'
import { contract, sampleMessage } from '../../fuzz/messages.ts'
import { streamOf } from '../../support/random.ts'

const CALLS = Object.keys({ ...ControllerService, ...ClusterService }).filter((name) => name !== 'fetchMetadata') as ControllerCall[]
const SAMPLES = 50
const WORDS = { texts: ['orders', '1', 'AAAAAAAAAAAAAAAAAAAAAA'], bytes: [Buffer.alloc(16, 7)] }

/** Decoded request or response messages for a call. Every field is set to a value that this version supports. */
function messagesOf(call: ControllerCall, side: 'request' | 'response'): object[] {
  const method = methodOf(call)
  const [service = '', name = ''] = method.path.slice(1).split('/')
  const found = contract.getService(service)?.methods.find((one) => one.name === name)
  const message = side === 'request' ? found?.input : found?.output
  if (message === undefined) throw new Error(`the contract has no ${method.path}`)
  const deserialize: (bytes: Buffer) => object = side === 'request' ? method.requestDeserialize : method.responseDeserialize
  return Array.from({ length: SAMPLES }, (_, at) => {
    const chance = streamOf(at, call)
    return deserialize(sampleMessage(message, () => 0.2 + 0.7 * chance(), WORDS))
  })
}

function withoutErrors<Value>(value: Value): Value {
  if (Array.isArray(value)) return value.map(withoutErrors) as Value
  if (value === null || typeof value !== 'object' || Buffer.isBuffer(value)) return value
  return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, key === 'error' ? undefined : withoutErrors(field)])) as Value
}

describe.each(CALLS)('%s', (call) => {
  it('is forwarded unchanged', () => {
    const { requestDeserialize } = methodOf(call)
    const messages = [requestDeserialize(Buffer.alloc(0)), ...messagesOf(call, 'request')]
    for (const message of messages) expect(encodeRequest(call, decodeRequest(call, message as never))).toEqual(message)
  })

  it('returns the response of the active controller unchanged', () => {
    const { responseDeserialize } = methodOf(call)
    const messages = [responseDeserialize(Buffer.alloc(0)), ...messagesOf(call, 'response').map(withoutErrors)]
    for (const message of messages) expect(encodeResponse(call, decodeResponse(call, message as never))).toEqual(message)
  })
})

describe('an error', () => {
  const detail = { code: 'NOT_CONTROLLER', message: 'node 2 is', retriable: false, retryAfterMs: 70, leader: undefined }

  it('of one entry stays attached to that entry', () => {
    const refused = { name: 'orders', error: detail, topicId: Buffer.alloc(0), partitions: 0, replicas: 0 }
    const { topics } = decodeResponse('createTopics', { topics: [refused] })
    expect(topics[0]?.error).toBeInstanceOf(TidemarkError)
    expect(topics).toMatchObject([{ name: 'orders', error: { code: 'NOT_CONTROLLER', retriable: false, retryAfterMs: 70 } }])
    expect(encodeResponse('createTopics', { topics })).toEqual({ topics: [refused] })
  })

  it('of a whole call is thrown', () => {
    const refused = { error: detail, clusterId: '', nodeEpoch: 0 }
    expect(() => decodeResponse('registerNode', refused)).toThrow('node 2 is')
  })
})

it('decodes an enum value from a newer version as undefined', () => {
  const wanted = { resource: { scope: 7 as never, name: 'orders' }, set: {}, reset: [] }
  const request = decodeRequest('alterConfigs', { resources: [wanted], validateOnly: false, asOfVersion: 0 })
  expect(request.resources[0]?.resource?.scope).toBeUndefined()
  expect(decodeRequest('alterConfigs', encodeRequest('alterConfigs', request))).toEqual(request)
})
