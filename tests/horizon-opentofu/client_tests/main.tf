terraform {
  required_providers {
    openstack = { source = "terraform-provider-openstack/openstack" }
  }
}

variable "image_id" { type = string }
variable "size" { default = 1 }

resource "openstack_blockstorage_volume_v3" "root" {
  name     = "root"
  size     = 5
  image_id = var.image_id
}

resource "openstack_blockstorage_volume_v3" "data" {
  name                 = "data"
  size                 = var.size
  metadata             = { purpose = "database" }
  enable_online_resize = true
}
