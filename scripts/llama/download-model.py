"""Downloads SmolLM2-135M-Instruct (270 MB) and converts it for llama.cpp: python download-model.py OUT.gguf

llama.cpp's own converter needs torch, which is several times the size of the model.
"""

import json
import sys
from pathlib import Path

import gguf
import numpy as np
from huggingface_hub import hf_hub_download

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"


def main(path: str) -> None:
    config = download_json("config.json")
    writer = gguf.GGUFWriter(path, "llama")
    add_architecture(writer, config)
    add_tokenizer(writer, config)
    add_tensors(writer, config)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


def download_json(name: str) -> dict:
    return json.loads(Path(hf_hub_download(MODEL, name)).read_bytes())


def add_architecture(writer: gguf.GGUFWriter, config: dict) -> None:
    writer.add_context_length(config["max_position_embeddings"])
    writer.add_embedding_length(config["hidden_size"])
    writer.add_block_count(config["num_hidden_layers"])
    writer.add_feed_forward_length(config["intermediate_size"])
    writer.add_head_count(config["num_attention_heads"])
    writer.add_head_count_kv(config["num_key_value_heads"])
    writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
    writer.add_rope_freq_base(config["rope_theta"])
    writer.add_rope_dimension_count(config["hidden_size"] // config["num_attention_heads"])


def add_tokenizer(writer: gguf.GGUFWriter, config: dict) -> None:
    tokenizer = download_json("tokenizer.json")
    vocabulary = tokenizer["model"]["vocab"]
    tokens = sorted(vocabulary, key=vocabulary.get)
    special = {token["content"] for token in tokenizer["added_tokens"]}
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smollm")
    writer.add_token_list(tokens)
    writer.add_token_types([gguf.TokenType.CONTROL if token in special else gguf.TokenType.NORMAL for token in tokens])
    writer.add_token_merges([merge if isinstance(merge, str) else " ".join(merge) for merge in tokenizer["model"]["merges"]])
    writer.add_bos_token_id(config["bos_token_id"])
    writer.add_eos_token_id(config["eos_token_id"])
    writer.add_add_bos_token(False)
    writer.add_chat_template(download_json("tokenizer_config.json")["chat_template"])


def add_tensors(writer: gguf.GGUFWriter, config: dict) -> None:
    # A safetensors file is the length of a JSON header, that header, and the tensors, here in bfloat16.
    file = np.memmap(hf_hub_download(MODEL, "model.safetensors"), np.uint8, "r")
    start = 8 + int.from_bytes(file[:8].tobytes(), "little")
    header = json.loads(file[8:start].tobytes())
    header.pop("__metadata__", None)
    names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
    for name, entry in header.items():
        first, last = entry["data_offsets"]
        bits = file[start + first : start + last].view(np.uint16).astype(np.uint32) << 16
        tensor = bits.view(np.float32).reshape(entry["shape"])
        if "q_proj" in name:
            tensor = interleave_halves(tensor, config["num_attention_heads"])
        if "k_proj" in name:
            tensor = interleave_halves(tensor, config["num_key_value_heads"])
        # float32, because conda-forge's build converts float16 in software, which makes the model several times slower.
        writer.add_tensor(names.get_name(name, try_suffixes=(".weight",)), tensor)


def interleave_halves(tensor: np.ndarray, heads: int) -> np.ndarray:
    """The rotary embedding of llama.cpp pairs neighbouring rows; that of transformers pairs the two halves of a head."""
    return tensor.reshape(heads, 2, -1, tensor.shape[1]).swapaxes(1, 2).reshape(tensor.shape)


main(sys.argv[1])
