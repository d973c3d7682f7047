/**
 * Keeps `process.nextTick` fast, which streams call several times per request.
 *
 * A full garbage collection that finds no pending tick also collects the hidden classes of tick objects. V8 then treats their creation as
 * megamorphic for the rest of the process, and each call takes several times as long. One retained tick object prevents that.
 */
import { executionAsyncResource } from 'node:async_hooks'

const retained: object[] = []

export function retainTickObject(): void {
  process.nextTick(() => retained.push(executionAsyncResource()))
}
