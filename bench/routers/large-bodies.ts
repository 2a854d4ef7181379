// The large request and the large response whose cost is measured.

// Quotes and line breaks need escapes in JSON, as an agent's prompts do.
const CODE =
  '  if (name === "value") return list.map((item) => item.size); // counts the items that are left\n  const total = left + right;\n';

/** A chat request of 200 KB: 41 messages of source code, each with a character outside ASCII. */
export function createLargePrompt(conversation: number): Buffer {
  const messages = Array.from({ length: 41 }, (_, index) => ({
    role: index % 2 === 0 ? 'user' : 'assistant',
    content: `${conversation} ${index} → ${CODE.repeat(38)}`,
  }));
  return Buffer.from(JSON.stringify({ model: 'mock', messages }));
}

/** A response of 2 MB: 64 vectors of 1,536 numbers. */
export function createEmbeddings(): Buffer {
  const data = Array.from({ length: 64 }, (_, index) => ({
    object: 'embedding',
    index,
    embedding: Array.from({ length: 1_536 }, (_, at) => Math.fround(Math.sin(at + index) / 20)),
  }));
  return Buffer.from(
    JSON.stringify({ object: 'list', data, model: 'mock', usage: { prompt_tokens: 9, total_tokens: 9 } }),
  );
}
