/** Adapts an operation that has its own types to the messages of its method. */
import type { RequestContext } from '../access/request-context.ts'
import type { Broker } from '../broker.ts'

export function coded<Message, Request, Result, Response>(
  decode: (message: Message) => Request,
  operation: (context: RequestContext, broker: Broker, request: Request) => Promise<Result>,
  encode: (result: Result, message: Message) => Response,
): (context: RequestContext, broker: Broker, message: Message) => Promise<Response> {
  return async (context, broker, message) => encode(await operation(context, broker, decode(message)), message)
}

export function same<Value>(value: Value): Value {
  return value
}
