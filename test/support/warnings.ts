/** Captures the process warnings of the client library. */
import { onTestFinished, vi } from 'vitest'

/** Returns a list that receives each warning as `CODE message` until the test ends. The warnings are not printed. */
export function captureWarnings(): string[] {
  const warnings: string[] = []
  const spy = vi.spyOn(process, 'emitWarning').mockImplementation((...[message, type, code]: unknown[]) => {
    if (type === 'TidemarkWarning') warnings.push(`${String(code)} ${String(message)}`)
  })
  onTestFinished(() => spy.mockRestore())
  return warnings
}
