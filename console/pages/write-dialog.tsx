/** The dialog that writes one record to a topic. */
import { useState } from 'preact/hooks'
import { writeRecords } from '../api/records.ts'
import { Dialog } from '../parts/dialog.tsx'

export function WriteDialog({ topic, onClose }: { readonly topic: string; readonly onClose: () => void }) {
  const [key, setKey] = useState('')
  const [value, setValue] = useState('')
  const [headers, setHeaders] = useState('')
  const write = (): Promise<void> => writeRecords(topic, [{ ...(key !== '' && { key }), value, headers: parseHeaders(headers) }])
  return (
    <Dialog title={`Write to ${topic}`} action="Write" onAction={write} onClose={onClose} isDisabled={value === ''}>
      <label class="field">
        <span>Key (optional)</span>
        <input value={key} onInput={({ currentTarget }) => setKey(currentTarget.value)} spellcheck={false} />
      </label>
      <label class="field">
        <span>Value</span>
        <textarea rows={8} value={value} onInput={({ currentTarget }) => setValue(currentTarget.value)} spellcheck={false} />
      </label>
      <label class="field">
        <span>Headers (optional, one per line)</span>
        <textarea
          rows={3}
          value={headers}
          placeholder="type=order.paid"
          onInput={({ currentTarget }) => setHeaders(currentTarget.value)}
          spellcheck={false}
        />
      </label>
    </Dialog>
  )
}

/** Parses lines of `name=value`. A name can occur several times. */
function parseHeaders(text: string): Record<string, string[]> {
  const headers = new Map<string, string[]>()
  for (const line of text.split('\n').filter((one) => one.trim() !== '')) {
    const at = line.indexOf('=')
    const name = line.slice(0, Math.max(0, at)).trim()
    if (name === '') throw new Error(`The header “${line}” is not in the form name=value.`)
    headers.set(name, [...(headers.get(name) ?? []), line.slice(at + 1)])
  }
  return Object.fromEntries(headers)
}
