import { depthChange, tokenEnd } from './tokens.ts'

interface PathNode {
  children: Map<string, PathNode>
  /** Where the value at this path was last found. */
  start: number
  end: number
}

/** Finds the text of the values at several paths, in one pass over a payload that was read as JSON. */
export class ExactJson {
  readonly #root = newNode()
  readonly #leaves: PathNode[]
  #text = ''

  constructor(paths: readonly (readonly string[])[]) {
    this.#leaves = paths.map((path) =>
      path.reduce((node, key) => {
        if (!node.children.has(key)) node.children.set(key, newNode())
        return node.children.get(key)!
      }, this.#root),
    )
  }

  /** Returns the text at the path with this index, which must exist. The last of duplicate keys wins, as in `JSON.parse`. */
  textAt(json: string, index: number): string {
    if (json !== this.#text) {
      this.#text = json
      this.#visit(this.#root, this.#skipSeparators(0))
    }
    const { start, end } = this.#leaves[index]!
    return json.slice(start, end)
  }

  /** Returns the end of the value that begins at `start`. It recurses only as deep as the paths go. */
  #visit(node: PathNode, start: number): number {
    const text = this.#text
    const hasWantedMembers = node.children.size > 0 && depthChange(text[start]!) > 0
    node.start = start
    node.end = hasWantedMembers ? this.#visitMembers(node, start) : this.#skipValue(start)
    return node.end
  }

  #visitMembers({ children }: PathNode, start: number): number {
    const text = this.#text
    let at = this.#skipSeparators(start + 1)
    for (let index = 0; depthChange(text[at]!) >= 0; index++) {
      let key: string
      if (text[start] === '{') {
        const keyEnd = tokenEnd(text, at)
        key = JSON.parse(text.slice(at, keyEnd))
        at = this.#skipSeparators(keyEnd)
      } else key = String(index)
      const child = children.get(key)
      at = this.#skipSeparators(child === undefined ? this.#skipValue(at) : this.#visit(child, at))
    }
    return at + 1
  }

  #skipValue(start: number): number {
    const text = this.#text
    if (depthChange(text[start]!) === 0) return tokenEnd(text, start)
    let at = start + 1
    for (let depth = 1; depth > 0; at = text[at] === '"' ? tokenEnd(text, at) : at + 1) depth += depthChange(text[at]!)
    return at
  }

  #skipSeparators(start: number): number {
    const text = this.#text
    let at = start
    while (text[at]! <= ' ' || text[at] === ',' || text[at] === ':') at++
    return at
  }
}

function newNode(): PathNode {
  return { children: new Map(), start: 0, end: 0 }
}
