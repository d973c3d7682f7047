/** Shows a newly created secret, which cannot be retrieved later. */
import { Copy } from './copy.tsx'

interface SecretProps {
  /** The kind of secret, such as `Token`. */
  readonly label: string
  readonly value: string
  readonly onClose: () => void
}

export function Secret({ label, value, onClose }: SecretProps) {
  return (
    <section class="notice" aria-label={`New ${label.toLowerCase()}`}>
      <p>Copy this {label.toLowerCase()} now. It will not be shown again.</p>
      <div class="bar">
        <input class="token" aria-label={label} value={value} readOnly onFocus={({ currentTarget }) => currentTarget.select()} />
        <Copy text={value} title="Copy" />
        <button type="button" class="small" onClick={onClose}>
          Done
        </button>
      </div>
    </section>
  )
}
