/** Guards a deletion whose request has only a name, and would therefore also delete another resource that has taken that name. */
import { useState } from 'preact/hooks'
import { CallError } from './call.ts'
import { READ_TIMEOUT_MS } from './failures.ts'

/** Returns a function that rejects if `fields` differ from when the dialog was opened. It is not atomic with the change that follows. */
export function useRecheck<T>(resource: T, fields: readonly (keyof T)[], load: (signal: AbortSignal) => Promise<T | undefined>) {
  const [shown] = useState(resource)
  return async (): Promise<void> => {
    const current = await load(AbortSignal.timeout(READ_TIMEOUT_MS))
    if (current && fields.some((field) => current[field] !== shown[field]))
      throw new CallError('INVALID_UPDATE_VERSION', 'It was changed or replaced meanwhile. Close this dialog and check it.', 'failed')
  }
}
