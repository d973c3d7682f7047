/** Delivers the events of a table. A failing listener affects neither the table nor the other listeners. */
import { isPromise } from 'node:util/types'
import { TidemarkError } from '../../protocol/errors.ts'
import { checkChoice } from '../known-options.ts'
import { reasonOf, summaryOf } from '../reason.ts'
import type { TableChange, TableEvents, TableListener } from './types.ts'

type Listener = (event: never) => unknown

export class TableEmitter<K, V> {
  readonly #warn: (message: string) => void
  /** The arrays are replaced, not modified, so that a listener can add or remove listeners during an event. */
  readonly #listeners: Record<keyof TableEvents<K, V>, readonly Listener[]> = { change: [], error: [] }

  constructor(warn: (message: string) => void) {
    this.#warn = warn
  }

  get hasChangeListeners(): boolean {
    return this.#listeners.change.length > 0
  }

  on<Name extends keyof TableEvents<K, V>>(name: Name, listener: TableListener<K, V, Name>): () => void {
    checkChoice(name, ['change', 'error'], 'the event name')
    if (typeof listener !== 'function') throw new TidemarkError('USAGE', `the ${name} listener is ${typeof listener}, expected a function`)
    if (!this.#listeners[name].includes(listener)) this.#listeners[name] = [...this.#listeners[name], listener]
    return () => {
      this.#listeners[name] = this.#listeners[name].filter((other) => other !== listener)
    }
  }

  emitChange(change: TableChange<K, V>): void {
    for (const listener of this.#listeners.change) call(listener, change, this.#changeListenerFailed)
  }

  emitError(error: TidemarkError, summary: string = summaryOf(error)): void {
    if (this.#listeners.error.length === 0) this.#warn(summary)
    for (const listener of this.#listeners.error) call(listener, error, this.#errorListenerFailed)
  }

  readonly #changeListenerFailed = (cause: unknown): void =>
    this.emitError(
      new TidemarkError('USAGE', `a change listener threw: ${reasonOf(cause)}`, { cause }),
      `a change listener threw: ${summaryOf(cause)}`,
    )

  readonly #errorListenerFailed = (cause: unknown): void => this.#warn(`an error listener threw: ${summaryOf(cause)}`)
}

function call(listener: Listener, event: unknown, onFailure: (error: unknown) => void): void {
  try {
    const result = listener(event as never)
    if (isPromise(result)) result.catch(onFailure)
  } catch (error) {
    onFailure(error)
  }
}
