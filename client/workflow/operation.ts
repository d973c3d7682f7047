/** A step that the function of a run has requested. */
import type { JournalEntry, WaitOpened } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { Transaction } from '../transactions/types.ts'
import type { Outcome } from './replay.ts'
import type { StepContext } from './types.ts'

export interface RetryPolicy {
  readonly attemptsMax: number
  readonly backoffMs: number
  readonly backoffMaxMs: number
  readonly timeoutMs: number | undefined
}

export type WaitFields = Partial<Omit<WaitOpened, 'name' | 'kind' | 'hasUndo'>>

/** How a step is carried out. A race has none of `work`, `commit` and `wait`, because its branches decide it. */
export interface Plan {
  readonly kind: 'step' | 'undo' | 'send' | 'call' | 'sleep' | 'event' | 'race'
  readonly policy: RetryPolicy
  /** Runs in the worker. */
  readonly work?: (context: StepContext) => unknown
  readonly encode?: (result: unknown) => Promise<Buffer | undefined>
  /** Fills a transaction. Resolves with the wait that follows it, if any. */
  readonly commit?: (tx: Transaction) => Promise<WaitFields | undefined>
  readonly wait?: WaitFields
  /** Converts a successful outcome to the value that the function gets. */
  readonly decode?: (outcome: Outcome) => unknown
  readonly undo?: ((result: never, context: StepContext) => unknown) | undefined
}

/** Unlike with a plain promise, `await` calls `then`, which shows whether the function will see a failure. Its result belongs to the same step. */
export class StepPromise<T> extends Promise<T> {
  operation: Operation | undefined

  // oxlint-disable-next-line no-thenable
  override then<A = T, B = never>(
    ...handlers: [((value: T) => A | PromiseLike<A>) | null | undefined, (((reason: unknown) => B | PromiseLike<B>) | null)?]
  ): Promise<A | B> {
    const { operation } = this
    if (operation !== undefined) operation.isObserved = true
    if (typeof handlers[0] === 'function') operation?.onAwait?.()
    return Object.assign(super.then(...handlers), { operation })
  }
}

export class Operation {
  readonly name: string
  readonly plan: Plan
  readonly promise: StepPromise<unknown>
  /** `idle`: it waits for the node, or may not start. `queued`: it is to start. `ended`: it has an outcome that is to be delivered. */
  state: 'idle' | 'queued' | 'running' | 'ended' | 'delivered' | 'abandoned' = 'idle'
  isObserved = false
  /** It has lost a race, so the run can complete without it. */
  isLoser = false
  /** Is set once the step can no longer settle. */
  onAwait: (() => void) | undefined
  /** The delivered value, if the step has an undo. */
  result: unknown
  resolve!: (value: unknown) => void
  reject!: (error: unknown) => void

  constructor(name: string, plan: Plan) {
    this.name = name
    this.plan = plan
    this.promise = new StepPromise((resolve, reject) => {
      this.resolve = resolve
      this.reject = reject
    })
    this.promise.catch(() => {})
    this.promise.operation = this
  }

  waitEntry(fields: WaitFields, kind: string = this.plan.kind): JournalEntry {
    return {
      entry: {
        $case: 'wait',
        value: { child: undefined, ...fields, name: this.name, kind, hasUndo: kind === 'call' && this.plan.undo !== undefined },
      },
    }
  }
}

/** For a step that must not continue. Throwing instead would let a `catch` in the function treat that as a failure of the step. */
export function never(): Promise<never> {
  return new Promise(() => {})
}
