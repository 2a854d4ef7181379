import type { Service, Stream } from 'rpcnet';

export interface Prompt {
  prompt: string;
  after?: number;
  answered?: string;
}

export interface InferenceService extends Service {
  complete(request: Prompt): Promise<string>;
  generate(request: Prompt): Stream<{ sequence: number; text: string }>;
}

/** The same as docs/http.md has it. */
export interface WebService extends Service {
  generate(prompt: string, after?: number): Stream<{ sequence: number; text: string }>;
}

export interface DatabaseService extends Service {
  scan(query: { after?: number }): Stream<{ id: number }>;
}

export interface GreetingService extends Service {
  greet(name: string): Promise<string>;
}

export interface EmbeddingService extends Service {
  embed(text: string): Promise<number[]>;
}

export interface DocumentsService extends Service {
  render(id: string): Promise<string>;
}

export interface ShopService extends Service {
  price(article: string): Promise<number>;
}

export interface SupplierService extends Service {
  get(id: string): Promise<string>;
  stock(article: string): Promise<{ cost: number }>;
  rate(currency: string): Promise<number>;
}
