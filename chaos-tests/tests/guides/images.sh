# shellcheck shell=bash

local_cluster --single

# In place of Docker, which the tests do not have: the pause image under another tag.
mkdir myapp
tar -xf "$IMAGES/pause.tar" -C myapp
sed -i 's/pause:1/myapp:latest/g' myapp/index.json myapp/manifest.json
docker() { tar -cC myapp .; }

run_page how-to/images 'docker save myapp'
