/**
 * The offset ranges of a log that have records with a job priority, so that a queue finds them without reading the others. A span may also
 * cover records of a lower priority. The spans are part of the producer snapshot:
 *
 * ```
 * spans = int32 count, then for each: double baseOffset, double endOffset, uint8 priority
 * ```
 */

export interface PrioritySpan {
  readonly baseOffset: number
  /** Exclusive. */
  readonly endOffset: number
  /** No record in the span has a higher one. */
  readonly priority: number
}

/** Beyond this number, the spans that are closest to each other are merged. */
const SPANS_MAX = 4096

const SPAN_BYTES = 17

export class PrioritySpans {
  /** Sorted, and without overlaps. */
  #spans: PrioritySpan[] = []

  get all(): readonly PrioritySpan[] {
    return this.#spans
  }

  /** The span must follow all earlier ones. */
  add(span: PrioritySpan): void {
    const last = this.#spans.at(-1)
    if (last?.priority === span.priority && last.endOffset === span.baseOffset) this.#spans[this.#spans.length - 1] = merged(last, span)
    else if (this.#spans.push(span) > SPANS_MAX) this.#spans = coarser(this.#spans)
  }

  /** The parts of the spans from `from` up to `endOffset`. */
  between(from: number, endOffset: number): PrioritySpan[] {
    const first = this.#spans.findLastIndex((span) => span.endOffset <= from) + 1
    return this.#spans
      .slice(first)
      .map((span) => ({ ...span, baseOffset: Math.max(from, span.baseOffset), endOffset: Math.min(endOffset, span.endOffset) }))
      .filter((span) => span.baseOffset < span.endOffset)
  }

  /** Removes the offsets outside this range. */
  keep(from: number, endOffset: number): void {
    this.#spans = this.between(from, endOffset)
  }

  /** Returns undefined if no span begins below `endOffset`. */
  serialize(endOffset: number): Buffer | undefined {
    const spans = this.between(0, endOffset)
    if (spans.length === 0) return undefined
    const out = Buffer.alloc(4 + spans.length * SPAN_BYTES)
    let at = out.writeInt32BE(spans.length)
    for (const span of spans) at = out.writeUInt8(span.priority, out.writeDoubleBE(span.endOffset, out.writeDoubleBE(span.baseOffset, at)))
    return out
  }

  /** Adds the serialized spans at `from`, and returns the position after them. Undefined if they are invalid. */
  read(content: Buffer, from: number): number | undefined {
    const end = from + 4 + (content.length - from < 4 ? 0 : content.readUInt32BE(from) * SPAN_BYTES)
    if (end > content.length) return undefined
    for (let at = from + 4; at < end; at += SPAN_BYTES) {
      const [baseOffset, endOffset] = [content.readDoubleBE(at), content.readDoubleBE(at + 8)]
      if (!(baseOffset >= (this.#spans.at(-1)?.endOffset ?? 0) && endOffset > baseOffset)) return undefined
      this.add({ baseOffset, endOffset, priority: content.readUInt8(at + 16) })
    }
    return end
  }
}

function merged(first: PrioritySpan, second: PrioritySpan): PrioritySpan {
  return { baseOffset: first.baseOffset, endOffset: second.endOffset, priority: Math.max(first.priority, second.priority) }
}

/** Merges at least a quarter of the spans, those whose pairs cover the fewest offsets. */
function coarser(spans: readonly PrioritySpan[]): PrioritySpan[] {
  const widths = spans.slice(1).map((span, at) => span.endOffset - (spans[at] as PrioritySpan).baseOffset)
  const widthMax = widths.toSorted((a, b) => a - b)[widths.length >> 1] as number
  const result: PrioritySpan[] = []
  for (let at = 0; at < spans.length; at++) {
    const span = spans[at] as PrioritySpan
    result.push(at < widths.length && (widths[at] as number) <= widthMax ? merged(span, spans[++at] as PrioritySpan) : span)
  }
  return result
}
