#!/usr/bin/env bash
# Installs what test/ecosystem/llama.test.ts runs: FOLDER/bin/llama-server and FOLDER/model.gguf. Needs micromamba and Python.
#   scripts/llama/install.sh FOLDER && RPCNET_LLAMA=FOLDER npm run test:group -- ecosystem llama
set -euo pipefail
folder=${1:?Usage: scripts/llama/install.sh FOLDER}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

[ -x "$folder/bin/llama-server" ] || micromamba create -y -q -p "$(realpath -m "$folder")" -c conda-forge 'llama.cpp=*=cpu*'

if [ ! -f "$folder/model.gguf" ]; then
  python3 -m venv "$scratch/venv"
  "$scratch/venv/bin/pip" install -qq gguf huggingface_hub
  "$scratch/venv/bin/python" "$(dirname "${BASH_SOURCE[0]}")/download-model.py" "$scratch/model.gguf"
  mv "$scratch/model.gguf" "$folder/model.gguf"
fi
