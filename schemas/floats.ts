/** The 32-bit floats of Avro and Protobuf. */

/** Returns the shortest decimal that converts to the same 32-bit float: 0.1 for 0.10000000149011612. */
export function shortestFloat(value: number): number {
  const float = Math.fround(value)
  if (float === 0) return float
  for (let digits = 1; digits <= 9; digits++) {
    const candidate = Number(float.toPrecision(digits))
    if (Math.fround(candidate) === float) return candidate
  }
  return float
}
