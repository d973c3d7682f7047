/** The dialog that writes one record to a topic. */
import { useState } from 'preact/hooks'
import { writeRecords } from '../api/records.ts'
import { Dialog } from '../parts/dialog.tsx'

export function WriteDialog({ topic, onClose }: { readonly topic: string; readonly onClose: () => void }) {
  const [key, setKey] = useState('')
  const [value, setValue] = useState('')
  const write = (): Promise<void> => writeRecords(topic, [{ ...(key !== '' && { key }), value }])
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
    </Dialog>
  )
}
