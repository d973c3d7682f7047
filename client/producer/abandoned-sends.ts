/** Reports the failure of a send with a signal if its caller ignores the promise. Such a send may be abandoned, so it must not end the process. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { summaryOf } from '../reason.ts'

/** `await` calls `then` on a subclass, but not on a plain promise. */
class ObservedPromise<Value> extends Promise<Value> {
  isObserved = false

  static override get [Symbol.species](): PromiseConstructor {
    return Promise
  }

  override then<A = Value, B = never>(
    onValue?: ((value: Value) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.isObserved = true
    return super.then(onValue, onError)
  }
}

/** An abort counts as a failure if it has dropped records. Without `withdraws`, those that are in the buffer are still written. */
export function warnIfAbandoned<Value>(
  { warnings, runtime }: ClusterClient,
  topic: string,
  sent: Promise<Value>,
  withdraws: boolean,
): Promise<Value> {
  const result: ObservedPromise<Value> = new ObservedPromise<Value>((resolve, reject) => {
    sent.then(resolve, (error: TidemarkError) => {
      void Promise.prototype.then.call(result, undefined, () => {})
      reject(error)
      if (result.isObserved || (error.code === 'CANCELLED' && error.outcome !== 'failed' && !withdraws)) return
      runtime.timers.nextTurn(() => {
        if (!result.isObserved)
          warnings.warn('TIDEMARK_DELIVERY_FAILED', `topic ${topic}`, `an unawaited send has failed: ${summaryOf(error)}`)
      })
    })
  })
  return result
}
