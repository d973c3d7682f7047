/** The dialog that writes one record to a topic. */
import { useState } from 'preact/hooks'
import { writeRecord, type Written } from '../api/records.ts'
import { Dialog } from '../parts/dialog.tsx'
import { TextArea } from '../parts/field.tsx'
import { useRecordFields } from '../parts/record-fields.tsx'

interface WriteProps {
  readonly topic: string
  readonly onWritten: (written: Written) => void
  readonly onClose: () => void
}

export function WriteDialog({ topic, onWritten, onClose }: WriteProps) {
  const [isTombstone, setTombstone] = useState(false)
  const record = useRecordFields(topic, 8, isTombstone)
  const [headers, setHeaders] = useState('')
  const write = (): Promise<unknown> =>
    record.submit(async ({ key, value }) => {
      const content = { ...(key !== undefined && { keyBase64: key }), ...(value === undefined ? { value: null } : { valueBase64: value }) }
      onWritten(await writeRecord(topic, { ...content, headers: parseHeaders(headers) }))
    })
  return (
    <Dialog
      title={`Write to ${topic}`}
      action={record.hasWarning ? 'Write anyway' : 'Write'}
      isDangerous={record.hasWarning || isTombstone}
      onAction={write}
      onClose={onClose}
      isDisabled={record.isEmpty}
    >
      {record.fields}
      <p>
        <label class="check">
          <input type="checkbox" checked={isTombstone} onChange={() => setTombstone(!isTombstone)} /> Tombstone
        </label>
      </p>
      {isTombstone && <p class="hint">The value is null. In a compacted topic, this deletes the earlier messages with this key.</p>}
      <TextArea label="Headers (optional, one per line)" rows={3} hint="type=order.paid" value={headers} onValue={setHeaders} />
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
