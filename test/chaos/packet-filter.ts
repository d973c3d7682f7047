/**
 * Builds classic BPF programs for IPv4 packets, in the format of `tc`: the instruction count, then each instruction as opcode, jump offset
 * if true, jump offset if false, and operand.
 */
const LOAD = 32
const JUMP_IF_EQUAL = 21
const JUMP_IF_GREATER = 37
const RETURN = 6
/** Offset of the IPv4 destination address in an Ethernet frame. */
const DESTINATION = 30
/** A special offset that loads a random number instead of packet data. */
const RANDOM = 0x1_0000_0000 - 0x1000 + 56

/** Return values of a BPF program that `tc` runs in direct-action mode, in which the result decides what happens to the packet. */
const DROP = 2
const NEXT_FILTER = 0xffff_ffff

/** Return values of a BPF program that `tc` runs as a classifier, which only selects packets for a separate action. */
const MATCHES = 0xffff_ffff
const DOES_NOT = 0

/** A program that passes every packet. */
export const PASS = `1,${RETURN} 0 0 ${NEXT_FILTER}`

/** Builds a program that drops a share (0 to 1) of the packets to each address. */
export function dropProgram(rules: readonly { readonly address: string; readonly share: number }[]): string {
  const lines = rules.flatMap(({ address, share }) => [
    `${LOAD} 0 0 ${DESTINATION}`,
    `${JUMP_IF_EQUAL} 0 3 ${numberOf(address)}`,
    `${LOAD} 0 0 ${RANDOM}`,
    `${JUMP_IF_GREATER} 1 0 ${limitOf(share)}`,
    `${RETURN} 0 0 ${DROP}`,
  ])
  return programOf([...lines, `${RETURN} 0 0 ${NEXT_FILTER}`])
}

/** Builds a classifier program that matches a random share (0 to 1) of all packets. */
export function chanceProgram(share: number): string {
  return programOf([
    `${LOAD} 0 0 ${RANDOM}`,
    `${JUMP_IF_GREATER} 1 0 ${limitOf(share)}`,
    `${RETURN} 0 0 ${MATCHES}`,
    `${RETURN} 0 0 ${DOES_NOT}`,
  ])
}

function programOf(lines: readonly string[]): string {
  return [lines.length, ...lines].join(',')
}

/** Converts a probability to a threshold: a random 32-bit number is at or below the result with probability `share`. */
function limitOf(share: number): number {
  return Math.round(share * 0xffff_ffff)
}

function numberOf(address: string): number {
  return address.split('.').reduce((sum, part) => sum * 256 + Number(part), 0)
}
